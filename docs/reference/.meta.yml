search:
  boost: 0.5  # a guide comes before the rules on the same subject
