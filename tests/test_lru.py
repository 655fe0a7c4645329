"""The cache keeps its bounds, and drops what was used least recently."""

from dfs.caches.lru import LruCache


def keys(cache):
    return "".join(key for key, _ in cache.newest_first())


def test_a_lookup_saves_an_entry_from_eviction():
    cache = LruCache(most_entries=2)
    cache.put("a", 1)
    cache.put("b", 2)
    assert cache.get("a") == 1
    cache.put("c", 3)
    assert (keys(cache), cache.get("b")) == ("ca", None)


def test_replaced_and_removed_values_free_their_bytes():
    cache = LruCache(most_bytes=10)
    for key, size_bytes in (("a", 4), ("b", 6), ("b", 2), ("c", 4)):
        cache.put(key, key, size_bytes)
    assert cache.pop("c") == "c"
    cache.put("d", "d", 4)
    assert keys(cache) == "dba"
    cache.put("e", "e", 5)
    assert keys(cache) == "ed"
    cache.clear()
    cache.put("f", "f", 10)
    assert keys(cache) == "f"


def test_a_value_that_is_too_large_evicts_only_its_predecessor():
    cache = LruCache(most_bytes=10)
    for key, size_bytes in (("a", 1), ("b", 1), ("b", 11)):
        cache.put(key, key, size_bytes)
    assert keys(cache) == "a"
