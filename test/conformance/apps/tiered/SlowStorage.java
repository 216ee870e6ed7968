import java.io.IOException;
import java.io.InputStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Map;
import java.util.Optional;
import org.apache.kafka.server.log.remote.storage.LogSegmentData;
import org.apache.kafka.server.log.remote.storage.RemoteLogSegmentMetadata;
import org.apache.kafka.server.log.remote.storage.RemoteResourceNotFoundException;
import org.apache.kafka.server.log.remote.storage.RemoteStorageException;
import org.apache.kafka.server.log.remote.storage.RemoteStorageManager;

/**
 * Remote storage in a directory. While that has a file "slow", each read of a segment takes three
 * seconds.
 *
 * <p>That time lies midway between two waits of the copier. Kafka 3.7 interrupts a read when its
 * fetch expires, and an interrupt just after the sleep could close a cached transaction index.
 */
public class SlowStorage implements RemoteStorageManager {
    private Path dir;

    @Override
    public void configure(Map<String, ?> configs) {
        dir = Path.of(configs.get("dir").toString());
    }

    private Path file(RemoteLogSegmentMetadata segment, Object kind) {
        return dir.resolve(segment.remoteLogSegmentId().id() + "." + kind);
    }

    @Override
    public Optional<RemoteLogSegmentMetadata.CustomMetadata> copyLogSegmentData(
            RemoteLogSegmentMetadata segment, LogSegmentData data) throws RemoteStorageException {
        byte[] epochs = new byte[data.leaderEpochIndex().remaining()];
        data.leaderEpochIndex().duplicate().get(epochs);

        try {
            Files.copy(data.logSegment(), file(segment, "log"));
            Files.copy(data.offsetIndex(), file(segment, IndexType.OFFSET));
            Files.copy(data.timeIndex(), file(segment, IndexType.TIMESTAMP));
            Files.copy(data.producerSnapshotIndex(), file(segment, IndexType.PRODUCER_SNAPSHOT));
            Files.write(file(segment, IndexType.LEADER_EPOCH), epochs);
            if (data.transactionIndex().isPresent()) {
                Files.copy(data.transactionIndex().get(), file(segment, IndexType.TRANSACTION));
            }
        } catch (IOException e) {
            throw new RemoteStorageException(e);
        }
        return Optional.empty();
    }

    @Override
    public InputStream fetchLogSegment(RemoteLogSegmentMetadata segment, int start) throws RemoteStorageException {
        try {
            if (Files.exists(dir.resolve("slow"))) {
                Thread.sleep(3000);
            }
            InputStream in = Files.newInputStream(file(segment, "log"));
            in.skipNBytes(start);
            return in;
        } catch (IOException | InterruptedException e) {
            throw new RemoteStorageException(e);
        }
    }

    @Override
    public InputStream fetchLogSegment(RemoteLogSegmentMetadata segment, int start, int end) {
        throw new UnsupportedOperationException("Kafka 3.7 reads no ranges");
    }

    @Override
    public InputStream fetchIndex(RemoteLogSegmentMetadata segment, IndexType type) throws RemoteStorageException {
        try {
            return Files.newInputStream(file(segment, type));
        } catch (IOException e) {
            throw new RemoteResourceNotFoundException(e);
        }
    }

    /** The check removes the whole directory. */
    @Override
    public void deleteLogSegmentData(RemoteLogSegmentMetadata segment) {}

    @Override
    public void close() {}
}
