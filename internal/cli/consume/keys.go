package consume

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/recordclient"
	"github.com/oncemq/oncemq/internal/recordclient/queue"
)

// environmentKeyMax limits a key that is passed as it is. Linux allows 128 KiB for one variable, and
// macOS 1 MiB for all.
const environmentKeyMax = 32 << 10

// usualKeySource applies to a topic that does not name its records by a header or by their keys.
var usualKeySource = wire.KeySource{By: recordclient.ByHeader, Header: "idempotency-key", IgnoreCase: true}

// keyFinder finds the idempotency keys of the records for --exec.
type keyFinder struct {
	client kmsg.Requestor
	// sources has the topics that the command reads.
	sources map[string]wire.KeySource
}

// of returns the idempotency key of a record, which is empty if it has none.
func (k keyFinder) of(ctx context.Context, r *kgo.Record) ([]byte, error) {
	source, err := k.sourceOf(ctx, r)
	switch {
	case err != nil:
		return nil, err
	case source.By == recordclient.ByKey:
		return r.Key, nil
	case source.By != recordclient.ByHeader:
		source = usualKeySource
	}

	return recordclient.KeyInHeaders(recordclient.Headers(r.Headers), source), nil
}

// sourceOf returns the settings of the topic to which a record was produced. A retry topic has keys of
// its own, with which a provider would take a retried payment for a new one.
func (k keyFinder) sourceOf(ctx context.Context, r *kgo.Record) (wire.KeySource, error) {
	topic := r.Topic
	if origin, retried := queue.OriginOf(r, k.sources[topic]); retried {
		topic = origin
	}
	if source, known := k.sources[topic]; known {
		return source, nil
	}

	sources, err := readKeySources(ctx, k.client, []string{topic})
	if errors.Is(err, kerr.UnknownTopicOrPartition) {
		return usualKeySource, nil
	}
	return sources[topic], err
}

// keyForEnvironment returns a key as it is, or its hash if an environment cannot hold it. Dropping a
// part instead could give two payments one key.
func keyForEnvironment(key []byte) string {
	if len(key) > environmentKeyMax || bytes.IndexByte(key, 0) >= 0 {
		return fmt.Sprintf("sha256:%x", sha256.Sum256(key))
	}
	return string(key)
}
