import java.nio.charset.StandardCharsets;
import java.util.List;
import java.util.Map;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import org.apache.kafka.common.metrics.KafkaMetric;
import org.apache.kafka.common.metrics.MetricsReporter;
import org.apache.kafka.server.telemetry.ClientTelemetryExporter;
import org.apache.kafka.server.telemetry.ClientTelemetryExporterProvider;

/** A broker plugin (metric.reporters) that prints a line for each push of client metrics (KIP-714). */
public class TelemetryLog implements MetricsReporter, ClientTelemetryExporterProvider {
  private static final Pattern NAME = Pattern.compile("org\\.apache\\.kafka\\.[a-z]+");

  @Override
  public ClientTelemetryExporter clientTelemetryExporter() {
    return (context, payload) -> {
      Matcher name = NAME.matcher(StandardCharsets.ISO_8859_1.decode(payload.data()));
      System.out.println("telemetry from " + context.authorizableRequestContext().clientId()
          + (payload.isTerminating() ? " at its end" : "") + ": " + (name.find() ? name.group() : "nothing"));
    };
  }

  @Override public void init(List<KafkaMetric> metrics) {}
  @Override public void metricChange(KafkaMetric metric) {}
  @Override public void metricRemoval(KafkaMetric metric) {}
  @Override public void close() {}
  @Override public void configure(Map<String, ?> configs) {}
}
