# The generated code needs no formatter.
post_hooks: []
# The generator does not know these types, so it is told to pass their bytes through.
content_type_overrides:
  application/jsonl: application/octet-stream
  application/x-ndjson: application/octet-stream
  application/yaml: application/octet-stream
