"""The web dashboard's backend. Its JavaScript frontend is in apiserver/dashboard/static.

server      the HTTP server, at a capability URL
handlers    its endpoints
events      the event stream: who changed what, and how the view model changes
liveness    whether the objects are live: the cluster is available, and every informer is in sync
unwatched   polls the kinds that the dashboard only diagnoses
view_model  the data that the dashboard shows for each object
states      the state of a pod, a node or a custom resource, for all views
starting    whether an object is still within its ordinary time to start
incidents   the timeline's lines about kills, starts and elections
queries     parses the text of the search field
problems    the list of problems and warnings
components  the Kubernetes components in the diagram, and the path of a change through them
details     the detail view of an object or component
kinds       the keys of objects, and a sentence about each kind
links       the owners of an object, and the objects that it owns
status      whether a component runs
actions     the operations that the detail view offers
"""

from apiserver.dashboard.server import DashboardServer
