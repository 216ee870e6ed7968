//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"

	"github.com/oncemq/oncemq/internal/testutil/apachekafka"
	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/testutil/pgtest"
)

// connectProperties have only what a worker requires. With StringConverter, its records have the
// same keys and values as the relay's, and it encodes no JSON.
const connectProperties = `
bootstrap.servers = %s
listeners = http://%s
offset.storage.file.filename = %s
key.converter = org.apache.kafka.connect.storage.StringConverter
value.converter = org.apache.kafka.connect.storage.StringConverter
plugin.discovery = service_load
`

// routerProperties leave the connector and its router at their defaults.
const routerProperties = `
name = outbox
connector.class = io.debezium.connector.postgresql.PostgresConnector
plugin.name = pgoutput
database.hostname = %s
database.port = %s
database.user = %s
database.dbname = %s
topic.prefix = shop
transforms = outbox
transforms.outbox.type = io.debezium.transforms.outbox.EventRouter
`

const (
	routerTable = "CREATE TABLE outbox (id uuid PRIMARY KEY, aggregatetype text, aggregateid text, type text, payload text)"
	// insertEvents is an argument of insertPayments, whose destination is an aggregate type.
	insertEvents = "INSERT INTO outbox SELECT id, $3, customer, 'paid', value FROM payments"
)

// router is a Connect worker that streams a table to Kafka with Debezium's outbox router. Between
// its turns the JVM keeps running, and the connector is stopped.
type router struct {
	db      *database
	kafka   endpoint
	worker  *apachekafka.Process
	addr    string // of the worker's REST API
	backlog int
	turns   int
}

// againstDebezium gives the relay on OnceMQ and the router on Kafka the same backlog in turn.
func (b *outboxBench) againstDebezium(ctx context.Context, v values) error {
	return b.withKafkaNodes(ctx, b.nodes, nil, func(e endpoint) error { return b.againstRouter(ctx, v, &router{kafka: e, backlog: b.backlog}) })
}

func (b *outboxBench) againstRouter(ctx context.Context, v values, r *router) (err error) {
	if r.db, err = b.newDatabase(ctx, routerTable); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, r.db.Close(ctx)) }()
	if err := b.startWorker(ctx, r); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, r.worker.Kill()) }()

	if err := r.warmUp(ctx, b.out); err != nil {
		return err
	}
	return b.withCluster(ctx, b.nodes, func(e endpoint) error {
		return b.alternate(ctx, v,
			contender{relay, func() (sample, error) { return b.drain(ctx, e, b.backlog) }},
			contender{debezium, func() (sample, error) { return r.drain(ctx) }})
	})
}

// startWorker starts the versions of Connect and Debezium that the conformance tests run.
func (b *outboxBench) startWorker(ctx context.Context, r *router) (err error) {
	if r.addr, err = brokerproc.FreeAddr(); err != nil {
		return err
	}

	host, port, _ := strings.Cut(b.postgres.Addr, ":")
	worker := filepath.Join(b.dir, "worker.properties")
	connector := filepath.Join(b.dir, "connector.properties")
	err = errors.Join(
		os.WriteFile(worker, fmt.Appendf(nil, connectProperties, strings.Join(r.kafka.addrs, ","), r.addr, filepath.Join(b.dir, "offsets")), 0o644),
		os.WriteFile(connector, fmt.Appendf(nil, routerProperties, host, port, pgtest.User, r.db.name), 0o644))
	if err != nil {
		return err
	}

	r.worker, err = b.startApplication(ctx, "debezium", "org.apache.kafka.connect.cli.ConnectStandalone", worker, connector)
	return err
}

// warmUp gets the connector past its snapshot, and lets the JVMs compile their code.
func (r *router) warmUp(ctx context.Context, out io.Writer) error {
	if err := r.awaitStreaming(ctx, true); err != nil {
		return err
	}

	for range warmUpRounds {
		got, err := r.drain(ctx)
		if err != nil {
			return err
		}
		fmt.Fprintf(out, "  warming up Debezium: %s %s\n", number(got[rowRate]), rowRate)
	}
	return nil
}

// drain measures the rate at which the connector streams a backlog to a new topic.
func (r *router) drain(ctx context.Context) (sample, error) {
	r.turns++
	aggregateType := fmt.Sprint("payment", r.turns)
	topic := "outbox.event." + aggregateType
	if _, err := r.kafka.createTopic(ctx, topic, paymentPartitions, nil); err != nil {
		return nil, err
	}
	admin, err := r.kafka.newAdmin()
	if err != nil {
		return nil, err
	}
	defer admin.Close()

	if err := r.stop(ctx); err != nil {
		return nil, err
	}
	if _, err := r.db.Exec(ctx, "TRUNCATE outbox"); err != nil {
		return nil, err
	}
	if err := insertPayments(ctx, r.db.Conn, insertEvents, aggregateType, r.backlog); err != nil {
		return nil, err
	}

	if err := r.put(ctx, "resume"); err != nil {
		return nil, err
	}
	rate, err := awaitRecords(ctx, r.worker, int64(r.backlog), func() (records int64) {
		ends, _ := admin.ListEndOffsets(ctx, topic) // a failed partition counts as empty
		for _, end := range ends[topic] {
			records += max(end.Offset, 0)
		}
		return records
	})
	if err != nil {
		return nil, err
	}

	// A running connector would read the WAL of the relay's turn, and the JVMs may still be
	// compiling.
	jvms := endpoint{pids: append([]int{r.worker.PID()}, r.kafka.pids...)}
	return sample{rowRate: rate}, errors.Join(r.stop(ctx), r.kafka.verifyPayments(ctx, topic, "id", r.backlog), jvms.settle(ctx))
}

func (r *router) stop(ctx context.Context) error {
	if err := r.put(ctx, "stop"); err != nil {
		return err
	}
	return r.awaitStreaming(ctx, false)
}

// awaitStreaming waits until the connector reads its replication slot, or has stopped doing that.
func (r *router) awaitStreaming(ctx context.Context, want bool) error {
	const query = "SELECT EXISTS (SELECT FROM pg_stat_replication WHERE state IN ('catchup', 'streaming'))"

	return awaitWhileRunning(ctx, r.worker, fmt.Sprint("streaming to be ", want), pollInterval, func() (bool, error) {
		var streaming bool
		err := r.db.QueryRow(ctx, query).Scan(&streaming)
		return streaming == want, err
	})
}

// put stops or resumes the connector.
func (r *router) put(ctx context.Context, action string) error {
	_, err := request(ctx, http.MethodPut, "http://"+r.addr+"/connectors/outbox/"+action)
	return err
}
