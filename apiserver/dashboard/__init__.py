"""The server of the page that shows a cluster. The page itself is in apiserver/dashboard/static.

server    listens at an address that is a secret; answers: what it sends
events    tells the page what happens: who does what, and what the picture then shows
view_model  what the picture shows of each object
components  the parts of Kubernetes in the picture, and through which of them a change travels
details   everything about one object or part; actions: what people can do with it
"""

from apiserver.dashboard.server import DashboardServer
