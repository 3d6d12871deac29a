// Appends lines to a stream, and follows streams.

import com.google.protobuf.ByteString;
import com.tailrace.v1.ErrorDetail;
import com.tailrace.v1.Record;
import io.grpc.StatusRuntimeException;

static final String USAGE =
    """
    usage:
      Main append STREAM             append each line of the input
      Main tail STREAM OFFSET [END]  print records, and wait for more""";

static final String NODES = "http://127.0.0.1:8400,http://127.0.0.1:8410,http://127.0.0.1:8420";

void main(String[] args) throws IOException, InterruptedException {
  String nodes = System.getenv().getOrDefault("TAILRACE_NODES", NODES);
  String command = args.length == 0 ? "" : args[0];
  try (Client client = new Client(List.of(nodes.split(",")))) {
    if (command.equals("append") && args.length == 2) {
      append(client, args[1]);
    } else if (command.equals("tail") && (args.length == 3 || args.length == 4)) {
      tail(client, args[1], Long.parseLong(args[2]), args.length == 4 ? Long.parseLong(args[3]) : Long.MAX_VALUE);
    } else {
      fail(USAGE);
    }
  } catch (StatusRuntimeException error) {
    fail(explain(error));
  }
}

void append(Client client, String stream) throws IOException, InterruptedException {
  BufferedReader lines = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
  for (String line = lines.readLine(); line != null; line = lines.readLine()) {
    Record record = Record.newBuilder().setValue(ByteString.copyFromUtf8(line)).build();
    IO.println(client.append(stream, record, Duration.ofMinutes(1)));
  }
}

void tail(Client client, String stream, long start, long end) throws InterruptedException {
  client.tail(
      stream,
      start,
      (offset, record) -> {
        IO.println(offset + " " + record.getValue().toStringUtf8());
        return offset + 1 != end;
      });
}

/** Adds the node's details to an error: its reason and hint. */
String explain(StatusRuntimeException error) {
  ErrorDetail detail = Client.errorDetail(error);
  if (detail.equals(ErrorDetail.getDefaultInstance())) return error.getMessage();
  return detail.getReason() + ": " + error.getStatus().getDescription() + ". " + detail.getTodo();
}

void fail(String message) {
  System.err.println(message);
  System.exit(1);
}
