search:
  boost: 0.05  # guides come first, although these pages have thousands of short headings
