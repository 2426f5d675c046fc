import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.net.InetAddress;
import java.util.List;
import java.util.Map;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.acl.AclOperation;
import org.apache.kafka.common.acl.AclPermissionType;
import org.apache.kafka.common.metrics.Metrics;
import org.apache.kafka.common.metrics.internals.PluginMetricsImpl;
import org.apache.kafka.common.requests.RequestContext;
import org.apache.kafka.common.resource.PatternType;
import org.apache.kafka.common.resource.ResourcePattern;
import org.apache.kafka.common.resource.ResourceType;
import org.apache.kafka.common.security.auth.KafkaPrincipal;
import org.apache.kafka.metadata.authorizer.StandardAcl;
import org.apache.kafka.metadata.authorizer.StandardAuthorizer;
import org.apache.kafka.server.authorizer.Action;

/** Runs Kafka's authorizer. Each line of input is "clear", or "add" or "ask" and the fields of an ACL. */
public class Decide {
    public static void main(String[] arguments) throws Exception {
        var authorizer = new StandardAuthorizer();
        authorizer.configure(Map.of());
        authorizer.withPluginMetrics(new PluginMetricsImpl(new Metrics(), Map.of()));
        authorizer.completeInitialLoad();
        var input = new BufferedReader(new InputStreamReader(System.in));
        var output = new StringBuilder();
        for (String line; (line = input.readLine()) != null; ) {
            String[] words = line.split(" ");
            switch (words[0]) {
                case "clear" -> authorizer.loadSnapshot(Map.of());
                case "add" -> authorizer.addAcl(Uuid.randomUuid(), parse(words));
                default -> output.append(ask(authorizer, parse(words))).append('\n');
            }
        }
        System.out.print(output);
    }

    static StandardAcl parse(String[] words) {
        return new StandardAcl(
            ResourceType.valueOf(words[1]), words[2], PatternType.valueOf(words[3]), words[4], words[5],
            AclOperation.valueOf(words[6]), AclPermissionType.valueOf(words[7]));
    }

    static Object ask(StandardAuthorizer authorizer, StandardAcl attempt) throws Exception {
        String[] name = attempt.principal().split(":", 2);
        var principal = new KafkaPrincipal(name[0], name[1]);
        var host = InetAddress.getByName(attempt.host());
        var context = new RequestContext(null, "", host, principal, null, null, null, false);
        var resource = new ResourcePattern(attempt.resourceType(), attempt.resourceName(), PatternType.LITERAL);
        return authorizer.authorize(context, List.of(new Action(attempt.operation(), resource, 1, false, false))).get(0);
    }
}
