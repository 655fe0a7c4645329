"""Ways to run work, whatever it is: periodically, in parallel, over a tree, or with retries."""
