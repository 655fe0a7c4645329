"""Several people edit one text in the page. The file is the truth.

The cluster gives all changes of a file one order, in a `log`. So operational transformation
(`operations`) is enough to merge them. Any gateway appends to the log and follows it (`calls`).
One of them saves it, and merges changes from elsewhere (`saver`).
"""
