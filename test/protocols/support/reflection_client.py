"""Calls a node without .proto files, and prints what it got as JSON. Usage: reflection_client.py HOST:PORT STREAM"""

import json
import sys

import grpc
from google.protobuf import descriptor_pool, message_factory
from grpc_health.v1 import health_pb2, health_pb2_grpc
from grpc_reflection.v1alpha.proto_reflection_descriptor_database import ProtoReflectionDescriptorDatabase

address, stream = sys.argv[1:]
channel = grpc.insecure_channel(address, options=[("grpc.enable_http_proxy", 0)])
database = ProtoReflectionDescriptorDatabase(channel)
pool = descriptor_pool.DescriptorPool(database)
services = {name: pool.FindServiceByName(name) for name in database.get_services()}


def method(name, kind):
    found = services["tailrace.v1.LogService"].methods_by_name[name]
    request = message_factory.GetMessageClass(found.input_type)
    response = message_factory.GetMessageClass(found.output_type)
    call = kind(f"/tailrace.v1.LogService/{name}", request.SerializeToString, response.FromString)
    return call, request


append, AppendRequest = method("Append", channel.unary_unary)
append_stream, AppendStreamRequest = method("AppendStream", channel.stream_stream)
tail, TailRequest = method("Tail", channel.unary_stream)

offsets = [append(AppendRequest(stream=stream, records=[{"value": b"a"}])).start_offset]
requests = (AppendStreamRequest(stream=stream, records=[{"value": value}]) for value in (b"b", b"c"))
offsets += [answer.appended.start_offset for answer in append_stream(requests)]
frames = tail(TailRequest(streams=[{"stream": stream, "start": {"earliest": True}, "end_offset": 3}]))
values = [record.value.decode() for frame in frames for record in frame.batch.records]
status = health_pb2_grpc.HealthStub(channel).Check(health_pb2.HealthCheckRequest()).status

health = health_pb2.HealthCheckResponse.ServingStatus.Name(status)
print(json.dumps({"services": sorted(services), "health": health, "offsets": offsets, "values": values}))
