# The documentation as a site: mkdocs build --strict (the packages: pip install raftkv[docs]).
# The site loads no fonts, scripts or analytics from other hosts.
site_name: raftkv
site_description: A replicated key-value store in pure Python that speaks etcd's API
docs_dir: docs
site_dir: site
strict: true
use_directory_urls: false # the built pages can be opened as files

exclude_docs: |
  theme/*.py
  man/

validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn

theme:
  name: material
  font: false
  features: [navigation.sections, navigation.indexes, navigation.top, content.code.copy, toc.follow]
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
extra_css: [theme/style.css]
hooks: [docs/theme/hooks.py]
plugins: [search]

markdown_extensions:
  - tables
  - attr_list
  - toc: {permalink: true}
  - pymdownx.superfences
  - pymdownx.highlight: {guess_lang: false}

# "*" matches several pages, so a new decision record needs no line here.
nav:
  - index.md
  - quick-start.md
  - glossary.md
  - Guide:
      - guide/overview.md
      - guide/raft.md
      - guide/node.md
      - guide/storage.md
      - guide/state-machine.md
      - guide/put.md
      - guide/reads-and-membership.md
      - guide/lab.md
  - Course:
      - course/student.md
      - course/site.md
      - course/project.md
      - course/scenarios.md
      - course/teacher.md
      - course/lessons.md
      - course/core-contract.md
  - Use:
      - local-cluster.md
      - live-page.md
      - cli.md
      - client.md
      - recipes.md
      - testing.md
      - replace-etcd.md
      - migrate.md
      - kubernetes.md
  - Operate:
      - deployment/index.md
      - deployment/maintenance.md
      - deployment/tls.md
      - deployment/backups.md
      - deployment/disaster-recovery.md
      - monitoring/index.md
  - Test lab:
      - lab/simulator.md
      - lab/simulator-checks.md
      - lab/simulator-scripts.md
      - lab/chaos.md
      - lab/maelstrom.md
      - lab/own-system.md
      - lab/histories.md
      - lab/results.md
      - lab/found-bugs.md
  - Reference:
      - reference/*.md
  - Decisions:
      - decisions/index.md
      - decisions/0*.md
