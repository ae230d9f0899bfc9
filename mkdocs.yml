site_name: flame
site_description: A discrete-event simulator for federated learning in PyTorch
docs_dir: docs
site_dir: build/site
use_directory_urls: false
strict: true

theme:
  name: material
  font: false
  features: [navigation.tabs, navigation.sections, navigation.top, toc.follow, content.code.copy, search.highlight]
  palette:
    - media: "(prefers-color-scheme: light)"
      scheme: default
      primary: deep orange
      accent: deep orange
      toggle: {icon: material/weather-night, name: Use the dark theme}
    - media: "(prefers-color-scheme: dark)"
      scheme: slate
      primary: deep orange
      accent: deep orange
      toggle: {icon: material/weather-sunny, name: Use the light theme}

hooks: [docs/site/repository_pages.py]
exclude_docs: |
  /site/
not_in_nav: |
  /LICENSE.md
  /examples/starter/
  /studies/*/
  /bench/*/
  *.cff.md
  *.yaml.md
  *.pin.md
  *.py.md
  *.ipynb.md
extra_css: [stylesheets/site.css]

plugins:
  - search

markdown_extensions:
  - admonition
  - attr_list
  - tables
  - toc: {permalink: true, toc_depth: 4}
  - pymdownx.highlight: {anchor_linenums: false}
  - pymdownx.inlinehilite
  - pymdownx.superfences

validation:
  nav: {omitted_files: warn, not_found: warn, absolute_links: warn}
  links: {not_found: warn, anchors: warn, absolute_links: warn, unrecognized_links: warn}

nav:
  - Overview: README.md
  - Guides:
      - Begin: [start.md]
      - Set up a study: [tasks.md, devices.md, algorithms.md, own-algorithm.md]
      - Get results: [experiments.md, speed.md, results.md]
      - Tune a language model: [language-models.md, fluxtune.md]
      - Run for real: [parity.md, hosts.md]
      - Judge flame: [validation.md, architecture.md]
  - Examples:
      - examples/README.md
      - examples/toy/README.md
      - examples/digits/README.md
      - examples/papers/README.md
      - examples/algorithms/README.md
      - examples/recipes/README.md
      - examples/systems/README.md
      - examples/tiers/README.md
      - examples/async_cifar10/README.md
      - examples/fwdllm/README.md
      - examples/phones/README.md
      - examples/gpu/README.md
      - examples/flower/README.md
      - examples/outside/README.md
      - examples/original/README.md
  - Results:
      - bench/peers/README.md
      - bench/README.md
      - studies/README.md
  - Reference:
      - reference/settings.md
      - reference/commands.md
      - reference/api.md
      - reference/interfaces.md
      - reference/texts.md
      - reference/machines.md
      - reference/measures.md
      - reference/reuse.md
      - reference/your-code.md
      - reference/rungs.md
      - reference/sharing.md
      - reference/telemetry.md
      - reference/glossary.md
      - CHANGELOG.md
      - CONTRIBUTING.md
