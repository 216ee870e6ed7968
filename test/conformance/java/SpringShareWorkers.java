import ch.qos.logback.classic.Level;
import ch.qos.logback.classic.LoggerContext;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.slf4j.LoggerFactory;
import org.springframework.kafka.core.DefaultShareConsumerFactory;
import org.springframework.kafka.listener.AcknowledgingShareConsumerAwareMessageListener;
import org.springframework.kafka.listener.ContainerProperties;
import org.springframework.kafka.listener.ContainerProperties.ShareAckMode;
import org.springframework.kafka.listener.MessageListener;
import org.springframework.kafka.listener.ShareKafkaMessageListenerContainer;
import org.springframework.kafka.support.ShareAcknowledgment;

/** Drives Spring Kafka's share listener container, with the commands of ShareWorkers. */
class SpringShareWorkers implements ShareWorkers.Worker {
  record Delivery(ConsumerRecord<String, String> record, ShareAcknowledgment acknowledgment) {}

  final ShareKafkaMessageListenerContainer<String, String> container;
  final BlockingQueue<Delivery> deliveries = new LinkedBlockingQueue<>();
  final List<Delivery> taken = new ArrayList<>();

  public static void main(String[] args) {
    // Logback would write to stdout, which has the responses.
    ((LoggerContext) LoggerFactory.getILoggerFactory()).getLogger("ROOT").setLevel(Level.OFF);
    ShareWorkers.serve(args[0], ContainerProperties.class.getPackage().getImplementationVersion(), SpringShareWorkers::new);
  }

  /** The mode "explicit" is Spring's MANUAL, and "container" is its default, which it calls EXPLICIT. */
  SpringShareWorkers(Map<String, Object> config, String[] topics, String mode) {
    var properties = new ContainerProperties(topics);
    properties.setGroupId((String) config.get("group.id"));
    if (mode.equals("explicit")) {
      AcknowledgingShareConsumerAwareMessageListener<String, String> listener = (r, acknowledgment, consumer) -> deliveries.add(new Delivery(r, acknowledgment));
      properties.setShareAckMode(ShareAckMode.MANUAL);
      properties.setMessageListener(listener);
    } else {
      MessageListener<String, String> listener = r -> deliveries.add(new Delivery(r, null));
      properties.setMessageListener(listener);
    }
    if (mode.equals("implicit")) {
      properties.setShareAckMode(ShareAckMode.IMPLICIT);
    }

    container = new ShareKafkaMessageListenerContainer<>(new DefaultShareConsumerFactory<String, String>(config), properties);
    container.start();
  }

  public List<ConsumerRecord<String, String>> take() throws InterruptedException {
    taken.clear();
    Delivery first = deliveries.poll(ShareWorkers.POLL_TIMEOUT.toMillis(), TimeUnit.MILLISECONDS);
    if (first != null) {
      taken.add(first);
      deliveries.drainTo(taken);
    }
    return taken.stream().map(Delivery::record).toList();
  }

  public void settle(int index, AcknowledgeType type) {
    ShareAcknowledgment acknowledgment = taken.get(index).acknowledgment();
    switch (type) {
      case ACCEPT -> acknowledgment.acknowledge();
      case RELEASE -> acknowledgment.release();
      case REJECT -> acknowledgment.reject();
      case RENEW -> acknowledgment.renew();
    }
  }

  /** The container sends acknowledgments by itself. */
  public List<? extends Exception> confirm() {
    throw new UnsupportedOperationException();
  }

  public void close() {
    container.stop();
  }
}
