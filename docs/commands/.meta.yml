search:
  boost: 0.3  # guides come before generated pages
