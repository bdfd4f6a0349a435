package boot;

import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.kafka.annotation.KafkaListener;

/** A Spring Boot application with three consumer threads and a web server. It reads the topic in the property "topic". */
@SpringBootApplication
public class BootApp {
  public static void main(String[] args) {
    SpringApplication.run(BootApp.class, args);
  }

  @KafkaListener(topics = "${topic}", concurrency = "3")
  public void process(ConsumerRecord<String, String> r) throws InterruptedException {
    Thread.sleep(10);
    System.out.println("read " + System.currentTimeMillis() * 1000 + " " + r.partition() + " " + r.offset());
  }
}
