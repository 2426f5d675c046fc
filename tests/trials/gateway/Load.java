import static com.google.protobuf.ByteString.copyFromUtf8;
import static io.grpc.Status.Code.*;

import io.grpc.*;
import io.grpc.stub.MetadataUtils;
import java.io.File;
import java.util.*;
import streamkeep.gateway.v1.*;

/** java Load TOPIC ADDRESS: does what load.js does. */
public class Load {
  static final Set<Status.Code> RETRIABLE =
      Set.of(UNAVAILABLE, RESOURCE_EXHAUSTED, DEADLINE_EXCEEDED, INTERNAL, UNKNOWN, CANCELLED);

  public static void main(String[] arguments) throws Exception {
    var tls = TlsChannelCredentials.newBuilder().trustManager(new File(System.getenv("SSL_CERT_FILE"))).build();
    var headers = new Metadata();
    headers.put(Metadata.Key.of("authorization", Metadata.ASCII_STRING_MARSHALLER), System.getenv("AUTHORIZATION"));
    var login = MetadataUtils.newAttachHeadersInterceptor(headers);
    var channel = Grpc.newChannelBuilder(arguments[1], tls).intercept(login).build();
    for (var input = new Scanner(System.in); input.hasNextLine(); ) {
      var request = PublishRequest.newBuilder().setTopic(arguments[0]);
      for (var value : input.nextLine().split(" ")) {
        request.addRecordsBuilder().setKey(copyFromUtf8(value.split(":")[0])).setValue(copyFromUtf8(value));
      }
      var positions = publish(channel, request.build()).getPositionsList().stream();
      System.out.println(String.join(" ", positions.map(each -> each.getPartition() + ":" + each.getOffset()).toList()));
    }
  }

  static PublishResponse publish(Channel channel, PublishRequest request) throws InterruptedException {
    for (; ; Thread.sleep(500)) {
      try {
        return GatewayServiceGrpc.newBlockingStub(channel).publish(request);
      } catch (StatusRuntimeException error) {
        if (!RETRIABLE.contains(error.getStatus().getCode())) throw error;
        System.err.println(error.getStatus().getCode());
      }
    }
  }
}
