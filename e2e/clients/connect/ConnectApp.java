import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Collection;
import java.util.List;
import java.util.Map;
import java.util.concurrent.locks.LockSupport;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.config.ConfigDef;
import org.apache.kafka.connect.cli.ConnectStandalone;
import org.apache.kafka.connect.connector.Task;
import org.apache.kafka.connect.sink.SinkConnector;
import org.apache.kafka.connect.sink.SinkRecord;
import org.apache.kafka.connect.sink.SinkTask;

/**
 * The subcommand "serve" for Kafka Connect: a standalone worker with one sink. If E2E_OFFSETS_DIR is set, the sink keeps
 * its own offsets there, as sinks do that promise exactly-once delivery. See e2e/doc.go.
 */
public class ConnectApp {
  public static void main(String[] args) throws IOException {
    Path state = Path.of(System.getenv("E2E_STATE_DIR"));
    Path worker = Files.write(state.resolve("worker.properties"), List.of(
        "bootstrap.servers=" + args[1],
        "consumer.group.id=" + args[3],
        "key.converter=org.apache.kafka.connect.storage.StringConverter",
        "value.converter=org.apache.kafka.connect.storage.StringConverter",
        "offset.storage.file.filename=" + state.resolve("source.offsets"),
        "listeners=http://127.0.0.1:0",
        "plugin.discovery=service_load"));
    Path sink = Files.write(state.resolve("sink.properties"), List.of(
        "name=sink",
        "connector.class=" + Sink.class.getName(),
        "topics=" + args[2]));
    ConnectStandalone.main(new String[] {worker.toString(), sink.toString()});
  }

  public static class Sink extends SinkConnector {
    private Map<String, String> config;

    public String version() { return "1"; }

    public ConfigDef config() { return new ConfigDef(); }

    public void start(Map<String, String> config) { this.config = config; }

    public Class<? extends Task> taskClass() { return Writer.class; }

    public List<Map<String, String>> taskConfigs(int maxTasks) { return List.of(config); }

    public void stop() {}
  }

  public static class Writer extends SinkTask {
    private static final String OFFSETS_DIR = System.getenv("E2E_OFFSETS_DIR");

    public String version() { return "1"; }

    public void start(Map<String, String> config) {}

    public void open(Collection<TopicPartition> partitions) {
      if (OFFSETS_DIR == null) return;
      try {
        for (TopicPartition p : partitions) {
          Path file = offsetFile(p.partition());
          if (Files.exists(file)) context.offset(p, Long.parseLong(Files.readString(file)));
        }
      } catch (IOException e) {
        throw new UncheckedIOException(e);
      }
    }

    public void put(Collection<SinkRecord> records) {
      for (SinkRecord r : records) {
        System.out.println("read " + System.currentTimeMillis() * 1000 + " " + r.kafkaPartition() + " " + r.kafkaOffset());
        if (r.value().equals("backlog")) LockSupport.parkNanos(50_000_000);
        if (OFFSETS_DIR != null) store(r);
      }
    }

    private void store(SinkRecord r) {
      try {
        Files.writeString(offsetFile(r.kafkaPartition()), Long.toString(r.kafkaOffset() + 1));
      } catch (IOException e) {
        throw new UncheckedIOException(e);
      }
    }

    private static Path offsetFile(int partition) { return Path.of(OFFSETS_DIR, Integer.toString(partition)); }

    public void stop() {}
  }
}
