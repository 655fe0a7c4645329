"""The leader's part in mirroring. `dfs.mirror` has the rules.

service      puts the parts together; the status
site         changes the site's record
roles        follow, demote, promote, end
source       takes and removes marks
dump_holds   keeps the marks that dumps need
reading      the rows of a mark, and those that differ between two
follower     stages and lands rounds; the mirror's own and received snapshots
classes      copies the storage classes that a mirror lacks
validation   whether a round leaves a file system
"""
