"""The pages for administrators, below /admin. They are plain HTML, and show no file's contents.

`frame` has what they share. Their actions call the code of the commands.
"""
