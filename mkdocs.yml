# The manual and the course as one site: mkdocs build. It needs pip install ".[docs]", and npm the first time.
# The site loads no fonts, scripts or analytics from other hosts.
site_name: raftkv
site_description: A replicated key-value store in pure Python that speaks etcd's API
docs_dir: docs
site_dir: site
strict: true
use_directory_urls: false # the manual can be opened as files

exclude_docs: |
  theme/
  man/

validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn

theme:
  name: material
  font: false
  features: [navigation.top, content.code.copy, toc.follow]
  palette:
    - media: "(prefers-color-scheme: light)"
      scheme: default
      primary: indigo
      toggle: {icon: material/weather-night, name: dark}
    - media: "(prefers-color-scheme: dark)"
      scheme: slate
      primary: indigo
      toggle: {icon: material/weather-sunny, name: light}

extra:
  generator: false
extra_css: [assets/manual.css] # added by the hooks
hooks: [docs/theme/hooks.py, docs/theme/chapters.py]
plugins: [search]

markdown_extensions:
  - tables
  - attr_list
  - toc: {permalink: true}
  - pymdownx.superfences:
      custom_fences:
        - {name: mermaid, class: mermaid, format: !!python/name:pymdownx.superfences.fence_code_format ""}
  - pymdownx.highlight: {guess_lang: false}

nav:
  - Home: index.md
  - quick-start.md
  - glossary.md
  - Learn or teach Raft:
      - Open the course: learn/index.html
      - Read the chapters: [] # filled by docs/theme/chapters.py
      - course/student.md
      - course/project.md
      - course/core-contract.md
      - course/teacher.md
      - course/lessons.md
      - course/grading.md
      - course/chapters.md
  - Use a cluster:
      - experiments.md
      - local-cluster.md
      - drills.md
      - cli.md
      - client.md
      - recipes.md
      - replace-etcd.md
  - Operate a cluster:
      - deployment/index.md
      - deployment/maintenance.md
      - upgrading.md
      - deployment/tls.md
      - deployment/disaster-recovery.md
      - monitoring/index.md
      - SECURITY.md
  - Test a system:
      - lab/own-system.md
      - lab/maelstrom.md
      - lab/chaos.md
      - lab/histories.md
      - testing.md
      - lab/simulator.md
      - lab/simulator-scripts.md
      - lab/results.md
  - Guide to the code:
      - guide/overview.md
      - guide/raft.md
      - guide/node.md
      - guide/storage.md
      - guide/state-machine.md
      - guide/put.md
      - guide/reads-and-membership.md
      - guide/lab.md
      - guide/design.md
      - guide/voting.md
      - CONTRIBUTING.md
  - Reference:
      - reference/*.md
      - CHANGELOG.md
