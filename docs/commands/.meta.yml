search:
  boost: 0.3  # guides come before generated pages
hide: [navigation]  # these pages are not in the navigation, and their tables need the width
