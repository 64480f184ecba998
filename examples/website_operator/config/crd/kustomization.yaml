resources:
  - bases/example.com_websites.yaml
