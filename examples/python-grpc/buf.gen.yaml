version: v2
inputs:
  - directory: ../../proto
    paths: [../../proto/tailrace/v1]
plugins:
  # buf can't call the gRPC plugin that is built into the protoc of grpcio-tools, so protoc writes the service code
  # itself.
  - protoc_builtin: python
    protoc_path: [.venv/bin/python, -m, grpc_tools.protoc, --grpc_python_out=.]
    out: .
