"""The HTTP server: turns the bytes of a socket into requests for the pipeline, and sends the responses.

Start with connections.py. exchanges.py has the rules for one request and its response. http1.py and http2.py are the two
framings, which implement the interface in channels.py.
"""
