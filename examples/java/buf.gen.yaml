version: v2
inputs:
  - directory: ../../proto
    # Without this list, buf generates the code for all services.
    types: [tailrace.v1.LogService, tailrace.v1.ErrorDetail]
plugins:
  # pom.xml has the versions of these programs. With `types`, buf treats the files of the other messages as imports.
  - protoc_builtin: java
    protoc_path: target/lib/protoc.exe
    out: src
    include_imports: true
  - local: target/lib/protoc-gen-grpc-java.exe
    out: src
    include_imports: true
