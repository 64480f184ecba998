# A small web server. It needs no base image from the internet: busybox, one binary with many commands, comes from the host.
FROM scratch
COPY busybox serve /bin/
ENV VERSION=1
CMD ["/bin/serve"]
