"""What the agents report, as typed values, and whether that is a healthy cluster.

The demo application's image has this folder without the rest of `ha`, so it imports only the standard library.
"""
