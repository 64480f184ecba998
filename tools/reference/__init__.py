"""Generates the reference pages of commands, fixtures and tolerances. `make reference` runs it, and `make lint` checks it.

    commands.py   a page for each command, from click and from the tables of the two `serve` commands
    fixtures.py   a page for `kube`, `etcd`, each class that they return, and each marker, from the docstrings
    tolerances.py the list of the tolerances of `explore`, from their table
    pages.py      Markdown, links to the guides, and the comparison with the committed pages
    tasks.toml    what the code cannot know: the task that each member serves, and the guide that explains it

The pages are committed, because users also read them in a checkout. They contain nothing about the host that wrote them.
"""
