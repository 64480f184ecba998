apiVersion: v2
name: web
description: A web server with a test. Its values let a test plant one fault at a time.
version: 1.0.0
