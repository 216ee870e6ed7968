// Package clients runs client libraries as idempotent producers, and enters their records in the
// histories. franz-go runs in this process. kcat (librdkafka), sarama and Apache Kafka's Java client
// are child processes, which get the values in hexadecimal.
//
// All retry forever, so a fault must only delay them, and a failed record is a violation.
package clients

import (
	"cmp"
	"context"
	"fmt"
	"os/exec"
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/tools/verify"
	"github.com/oncemq/oncemq/test/internal/harness"
	"github.com/oncemq/oncemq/test/internal/rawproducer"
)

// Franz is the name of the client that needs no child process.
const Franz = "franz-go"

// Children has the names of the other clients.
var Children = []string{"kcat", "sarama", "java"}

// Options configure a producer. The child processes use neither Security nor Dial.
type Options struct {
	verify.ClientOptions
	// BatchRecords limits the batches of kcat and sarama.
	BatchRecords int
	// MetadataInterval is how often kcat and Java refresh their metadata. 0 keeps their default.
	MetadataInterval time.Duration
	// Login, if set, turns on TLS and SASL for a child process.
	Login *Login
	// OneNode means that no leader changes. kcat's reports are then in the order of the records, and
	// a sequence error is no violation by itself.
	OneNode bool
}

// Login holds the credentials for SASL_SSL. sarama uses PLAIN, kcat SCRAM-SHA-256, and Java
// SCRAM-SHA-512.
type Login struct{ CAFile, User, Password string }

// Client is a client library that is ready to run.
type Client struct {
	Title string
	// command returns the command line of a child process. It is nil for franz-go.
	command func(o Options, topic string) []string
}

// Prepare finds the named client, or builds it into dir.
func Prepare(ctx context.Context, name, dir string) (c Client, err error) {
	c.Title = name
	switch name {
	case "kcat":
		c.command = kcatCommand
		_, err = exec.LookPath("kcat")
	case "sarama":
		c.command, err = buildSarama(ctx, dir)
	case "java":
		c.command, err = downloadJava(ctx, dir)
	}
	if err != nil {
		return c, fmt.Errorf("prepare the client %s, which a flag can leave out: %w", name, err)
	}
	return c, nil
}

// Pace calls send for each record, with an index in Producer.Partitions and the size of the value. It
// returns after the last one, or when ctx is done.
type Pace func(ctx context.Context, send func(partition, size int))

// Producer is one client with its records.
type Producer struct {
	Client
	Options Options
	Harness *harness.Harness
	Name    int32 // in the histories
	// Partitions, for a child process, must be all partitions of one topic.
	Partitions []*harness.Partition
	// OnAck, if set, is called for each of franz-go's records, in their order in the partition.
	OnAck func(partition int32)

	// Acknowledged counts records. Of those, a child process has reported WithoutOffset without one.
	Acknowledged, WithoutOffset atomic.Int64

	child atomic.Pointer[child] // the latest
}

// Run produces the records, and returns when all are acknowledged or ctx is done. It reports false
// after the client has failed. The producer may then run again, under a name that is new in the
// histories.
func (p *Producer) Run(ctx context.Context, pace Pace) bool {
	run := p.runChild
	if p.command == nil {
		run = p.runFranz
	}

	err := run(ctx, pace)
	if err == nil || ctx.Err() != nil {
		return true
	}
	p.Harness.Violate(p.Title+": %v", err) // each format is a kind of finding
	p.Name += rawproducer.NameStep
	return false
}

func (p *Producer) runFranz(ctx context.Context, pace Pace) error {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)

	franz, err := verify.NewProducer(p.Name, p.Options.ClientOptions, func(t verify.Target, err error) {
		if err != nil {
			fail(fmt.Errorf("failed a record for %v: %w", t, err))
			return
		}
		p.Acknowledged.Add(1)
		if p.OnAck != nil {
			p.OnAck(t.Partition)
		}
	})
	if err != nil {
		return err
	}
	defer franz.Close()

	pace(ctx, func(partition, size int) { franz.Send(ctx, p.Partitions[partition].Target(), size) })
	err = franz.Flush(ctx)
	return cmp.Or(context.Cause(ctx), err)
}
