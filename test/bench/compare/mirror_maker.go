//go:build linux

package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/oncemq/oncemq/internal/testutil/apachekafka"
)

// mirrorMakerProperties give MirrorMaker the guarantees of the copier, as far as it has them, and
// nothing to do but copy. Its defaults of one task and batches of 16 KiB would be slower.
const mirrorMakerProperties = `
clusters = source, destination
source.bootstrap.servers = %s
destination.bootstrap.servers = %s
source->destination.enabled = true
source->destination.topics = %s
replication.factor = 3

source.consumer.isolation.level = read_committed
destination.producer.enable.idempotence = true

emit.heartbeats.enabled = false
emit.checkpoints.enabled = false
emit.offset-syncs.enabled = false
sync.topic.acls.enabled = false
plugin.discovery = service_load
destination.offset.storage.partitions = 1
destination.status.storage.partitions = 1

tasks.max = 2
destination.producer.batch.size = 524288
destination.producer.linger.ms = 10

# It is paused between its turns.
destination.session.timeout.ms = 600000
destination.rebalance.timeout.ms = 600000
`

// startMirrorMaker starts the version of MirrorMaker 2 that the conformance tests run.
func (b *mirrorBench) startMirrorMaker(ctx context.Context) (*apachekafka.Process, error) {
	file := filepath.Join(b.dir, "mm2.properties")
	properties := fmt.Appendf(nil, mirrorMakerProperties, b.source.addrs[0], strings.Join(b.destination.addrs, ","), topicName)
	if err := os.WriteFile(file, properties, 0o644); err != nil {
		return nil, err
	}

	return b.startApplication(ctx, "connect", "org.apache.kafka.connect.mirror.MirrorMaker", file)
}
