version: v2
clean: true
inputs:
  - directory: .
  # The standard services, from the packages of the gRPC project. The generated files keep their licence headers.
  - directory: node_modules/grpc-health-check/proto
  - directory: node_modules/@grpc/reflection/build/proto
    paths:
      - node_modules/@grpc/reflection/build/proto/grpc
plugins:
  - local: protoc-gen-es
    out: src/wire/gen
    opt:
      - target=ts
      - import_extension=ts
      - erasable_syntax=true
  - local: [node, scripts/protoc-gen-comments.mjs]
    out: src/wire/gen
    strategy: all
