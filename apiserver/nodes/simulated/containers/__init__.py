"""What a simulated container does: whether its image is pulled, when it exits, and what it logs and uses.

Start with behaviors.py, which combines the image, the command, the annotations and the rules of a test.
"""
