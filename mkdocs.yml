site_name: kvcluster
site_description: An etcd and a Kubernetes control plane in pure Python
site_dir: build/site
use_directory_urls: false

theme:
  name: material
  font: false
  features: [navigation.tabs, navigation.sections, navigation.footer, search.highlight, content.code.copy]
  palette:
    - media: "(prefers-color-scheme: light)"
      scheme: default
    - media: "(prefers-color-scheme: dark)"
      scheme: slate

extra_css: [tables.css]

validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn
not_in_nav: |
  /decisions/0*.md
  /commands/*.md
  /fixtures/*.md

markdown_extensions:
  - admonition
  - pymdownx.highlight
  - pymdownx.superfences
  - toc:
      permalink: true
      toc_depth: 3

plugins:
  - meta
  - search:
      # The default splits only at spaces and hyphens, so a search would miss a word that follows a quote or a parenthesis.
      separator: '[\s\-,:;!?=\[\]()"`/]+|\.(?!\w)|&(?:quot|lt|gt);'
  - mkdocstrings:
      handlers:
        python:
          paths: [.]
          options:
            extensions: [tools/docs_extension.py]
            preload_modules: [kvcluster]  # not apiserver, which the first page would load again
            docstring_options: {warn_missing_types: false, warn_unknown_params: false, returns_multiple_items: false}
            docstring_section_style: list
            filters: ["!^_", "^__init__$"]
            inherited_members: true
            merge_init_into_class: true
            separate_signature: true
            show_bases: false
            show_if_no_docstring: true
            show_signature_annotations: true
            show_source: false
            signature_crossrefs: true

# There is no `nav`: this hook builds the navigation from the groups of docs/all-pages.md.
hooks: [tools/docs_navigation.py]
