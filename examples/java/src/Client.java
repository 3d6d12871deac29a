import com.google.protobuf.Any;
import com.google.protobuf.ByteString;
import com.google.protobuf.InvalidProtocolBufferException;
import com.tailrace.v1.AppendRequest;
import com.tailrace.v1.ErrorDetail;
import com.tailrace.v1.LogServiceGrpc;
import com.tailrace.v1.LogServiceGrpc.LogServiceBlockingStub;
import com.tailrace.v1.Position;
import com.tailrace.v1.Producer;
import com.tailrace.v1.Record;
import com.tailrace.v1.Routing;
import com.tailrace.v1.TailEndReason;
import com.tailrace.v1.TailRequest;
import com.tailrace.v1.TailResponse;
import com.tailrace.v1.TailStart;
import io.grpc.ChannelCredentials;
import io.grpc.Context;
import io.grpc.Grpc;
import io.grpc.InsecureChannelCredentials;
import io.grpc.ManagedChannel;
import io.grpc.Status;
import io.grpc.StatusRuntimeException;
import io.grpc.TlsChannelCredentials;
import io.grpc.protobuf.StatusProto;
import java.io.UncheckedIOException;
import java.net.URI;
import java.nio.channels.ClosedChannelException;
import java.security.SecureRandom;
import java.time.Duration;
import java.util.HashMap;
import java.util.Iterator;
import java.util.List;
import java.util.Map;
import java.util.concurrent.TimeUnit;

/** Calls one node of a cluster, and another one if that fails. Use one client per thread. */
public final class Client implements AutoCloseable {
  private static final long ANSWER_TIMEOUT_S = 10;
  private static final long RETRY_PAUSE_MS = 100;

  private final List<String> nodes;
  private final Map<String, ManagedChannel> channels = new HashMap<>();
  private final Map<String, Producer.Builder> producers = new HashMap<>();
  private String node;
  private int tries;

  /** Takes the URLs of the nodes, such as http://127.0.0.1:8400. A subset of the nodes is enough. */
  public Client(List<String> nodes) {
    this.nodes = nodes;
    node = nodes.getFirst();
  }

  @Override
  public void close() {
    channels.values().forEach(ManagedChannel::shutdownNow);
  }

  /**
   * Stores a record and returns its offset. If a response is lost, the record is sent again until the timeout. The
   * producer makes sure that it is stored once.
   */
  public long append(String stream, Record record, Duration timeout) throws InterruptedException {
    Producer.Builder producer = producers.computeIfAbsent(stream, _ -> newProducer());
    AppendRequest request =
        AppendRequest.newBuilder()
            .setStream(stream)
            .addRecords(record)
            .setProducer(producer)
            // A follower returns the leader's address, and the client connects there. By default, it would forward the
            // request.
            .setRouting(Routing.ROUTING_REFUSE)
            .build();
    long begin = System.nanoTime();
    while (true) {
      try {
        long offset = log().withDeadlineAfter(ANSWER_TIMEOUT_S, TimeUnit.SECONDS).append(request).getStartOffset();
        producer.setSequence(producer.getSequence() + 1);
        return offset;
      } catch (StatusRuntimeException error) {
        if (!isPassing(error) || System.nanoTime() - begin > timeout.toNanos()) {
          // The record may still be on its way. The next append uses a higher epoch, which fences off this attempt.
          producer.setEpoch(producer.getEpoch() + 1).setSequence(0);
          throw error;
        }
        changeNode(errorDetail(error));
      }
    }
  }

  /** Takes a record and its offset. Returns whether to continue. */
  public interface Handler {
    boolean handle(long offset, Record record);
  }

  /**
   * Calls the handler for each record, starting at an offset, and waits for new ones, until the handler returns false
   * or the stream is closed or deleted. After a lost connection it continues with the next record.
   */
  public void tail(String stream, long offset, Handler handler) throws InterruptedException {
    while (true) {
      Position position = Position.newBuilder().setOffset(offset).build();
      TailStart start = TailStart.newBuilder().setStream(stream).setStart(position).build();
      ErrorDetail detail = ErrorDetail.getDefaultInstance();
      Context.CancellableContext call = Context.current().withCancellation();
      Context previous = call.attach();
      try {
        Iterator<TailResponse> frames = log().tail(TailRequest.newBuilder().addStreams(start).build());
        while (frames.hasNext()) {
          TailResponse frame = frames.next();
          TailEndReason end = frame.getEnd().getReason();
          if (end == TailEndReason.TAIL_END_REASON_CLOSED || end == TailEndReason.TAIL_END_REASON_DELETED) return;
          for (Record record : frame.getBatch().getRecordsList()) {
            if (!handler.handle(offset, record)) return;
            offset++;
          }
        }
      } catch (StatusRuntimeException error) {
        if (!isPassing(error)) throw error;
        detail = errorDetail(error);
      } finally {
        call.detachAndCancel(previous, null);
      }
      // A node that stops ends the tail without an error.
      changeNode(detail);
    }
  }

  /** Returns the details that the node attached to an error. They are empty for connection and proxy errors. */
  public static ErrorDetail errorDetail(StatusRuntimeException error) {
    try {
      for (Any detail : StatusProto.fromThrowable(error).getDetailsList()) {
        if (detail.is(ErrorDetail.class)) return detail.unpack(ErrorDetail.class);
      }
      return ErrorDetail.getDefaultInstance();
    } catch (InvalidProtocolBufferException cause) {
      throw new UncheckedIOException(cause);
    }
  }

  /** Whether the connection failed, or the node can't serve the request now. */
  private static boolean isPassing(StatusRuntimeException error) {
    // grpc-java reports a write to a connection that has just closed as UNKNOWN.
    if (error.getCause() instanceof ClosedChannelException) return true;
    Status.Code code = error.getStatus().getCode();
    return code == Status.Code.UNAVAILABLE || code == Status.Code.DEADLINE_EXCEEDED;
  }

  private void changeNode(ErrorDetail detail) throws InterruptedException {
    String leader = detail.getLeader().getUrl();
    node = leader.isEmpty() ? nodes.get(++tries % nodes.size()) : leader;
    Thread.sleep(RETRY_PAUSE_MS);
  }

  private LogServiceBlockingStub log() {
    return LogServiceGrpc.newBlockingStub(channels.computeIfAbsent(node, Client::connect));
  }

  private static ManagedChannel connect(String node) {
    URI url = URI.create(node);
    ChannelCredentials credentials =
        url.getScheme().equals("https") ? TlsChannelCredentials.create() : InsecureChannelCredentials.create();
    return Grpc.newChannelBuilder(url.getAuthority(), credentials)
        // Without pings, a tail doesn't notice that its node has lost power.
        .keepAliveTime(20, TimeUnit.SECONDS)
        .keepAliveTimeout(10, TimeUnit.SECONDS)
        .build();
  }

  private static Producer.Builder newProducer() {
    byte[] id = new byte[16];
    new SecureRandom().nextBytes(id);
    return Producer.newBuilder().setId(ByteString.copyFrom(id));
  }
}
