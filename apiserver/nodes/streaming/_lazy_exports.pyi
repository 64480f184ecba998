# The package imports these names on first use: kvcluster/support/lazy.py reads this file at run time.

from apiserver.nodes.streaming.commands import is_stream_request as is_stream_request
from apiserver.nodes.streaming.commands import serve_attached as serve_attached
from apiserver.nodes.streaming.commands import serve_command as serve_command
from apiserver.nodes.streaming.kubelet_server import KubeletServer as KubeletServer
from apiserver.nodes.streaming.kubelet_server import send_text as send_text
from apiserver.nodes.streaming.ports import serve_ports as serve_ports
