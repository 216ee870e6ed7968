package main

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/testutil/pgtest"
)

const (
	// routerHeading starts the section of docs/from-kafka.md that outboxRouter follows.
	routerHeading = "## Debezium's outbox router"
	routerTopic   = "outbox.event.payment"

	// routerRejection is how the manual says that a task with transactions fails.
	routerRejection = "InvalidRecordException"

	eventsPerSend   = 100
	routerCustomers = 7
)

// routerTable has the columns that the router expects by default.
const routerTable = `CREATE TABLE outbox (
	id uuid PRIMARY KEY, aggregatetype varchar(255), aggregateid varchar(255), type varchar(255), payload jsonb)`

// outboxRouter streams an outbox table of PostgreSQL with Debezium's router, and with the topic and
// the properties of docs/from-kafka.md.
type outboxRouter struct {
	*worker
	database   *pgtest.Server
	events     int // inserted so far
	connectors int // created so far; only the last one runs
}

func outboxRouterSteps(f *fixture) []step {
	// The worker commits offsets only when a task stops, and has Connect's default producer.
	extra := []string{"offset.flush.interval.ms=3600000", "producer.enable.idempotence=false"}
	r := &outboxRouter{worker: &worker{f: f, project: "debezium", extra: extra}}
	round := sequence(r.send, r.verify)
	kill := func(ctx context.Context) error { return r.kill(ctx) }

	return []step{
		{"start PostgreSQL and a worker, and create the topic", sequence(r.startDatabase, r.start, r.createTopic)},
		{"take a snapshot, stream, and commit the offsets", sequence(r.send, r.replaceConnector(), r.verify, round, r.commitOffsets)},
		{"oncemq key get finds an event by its ID", r.findFirstEvent},
		{"stream more, and kill the worker", sequence(round, kill)},
		{"restart: the uncommitted events are duplicates", sequence(r.start, round, r.awaitCount("duplicate", eventsPerSend), r.checkNoConflicts)},
		{"a new connector's snapshot has only duplicates", sequence(r.repeatAll("duplicate"), r.checkNoConflicts, r.verify)},
		{"with table.expand.json.payload, it has only conflicts", sequence(
			r.repeatAll("conflicting", "transforms.outbox.table.expand.json.payload=true"), r.verify)},
		{"with JSON headers, it is stored again", r.repeatAll("stored",
			"header.converter=org.apache.kafka.connect.json.JsonConverter", "header.converter.schemas.enable=false")},
		{"with exactly.once.source.support, the task fails", sequence(kill, f.enableTransactions, r.startExactlyOnce, r.send, r.awaitRejection)},
	}
}

func (r *outboxRouter) startDatabase(ctx context.Context) (err error) {
	if r.database, err = pgtest.Start(ctx, pgtest.Options{Settings: map[string]string{"wal_level": "logical"}}); err != nil {
		return err
	}
	r.f.cleanups = append(r.f.cleanups, r.database.Close)

	return r.sql(ctx, routerTable)
}

func (r *outboxRouter) sql(ctx context.Context, statements string) error {
	conn, err := pgx.Connect(ctx, r.database.URL("postgres"))
	if err != nil {
		return err
	}

	_, err = conn.Exec(ctx, statements)
	return errors.Join(err, conn.Close(ctx))
}

// createTopic runs the manual's command.
func (r *outboxRouter) createTopic(ctx context.Context) error {
	blocks, err := r.f.manualBlocks(routerHeading, "sh")
	if err != nil {
		return err
	}

	function := fmt.Sprintf(`oncemq() { '%s' "$@" -b %s; }`, r.f.binary, r.f.oncemq.bootstrap())
	_, err = output(ctx, "sh", "-ec", function+"\n"+blocks[0])
	return err
}

// connector returns the name of the running connector, which is also that of its replication slot.
func (r *outboxRouter) connector() string { return fmt.Sprint("outbox", r.connectors) }

// replaceConnector returns an action that starts a connector without offsets, which takes a
// snapshot. It has the manual's properties, and further NAME=VALUE ones.
func (r *outboxRouter) replaceConnector(extra ...string) func(context.Context) error {
	return func(ctx context.Context) error {
		blocks, err := r.f.manualBlocks(routerHeading, "properties")
		if err != nil {
			return err
		}

		if r.connectors > 0 {
			err := await(ctx, func() error { return r.call(ctx, http.MethodDelete, "/connectors/"+r.connector(), nil, nil) })
			if err != nil {
				return err
			}
		}
		r.connectors++

		host, port, _ := strings.Cut(r.database.Addr, ":")
		config := map[string]string{
			"connector.class":    "io.debezium.connector.postgresql.PostgresConnector",
			"plugin.name":        "pgoutput",
			"database.hostname":  host,
			"database.port":      port,
			"database.user":      pgtest.User,
			"database.dbname":    "postgres",
			"slot.name":          r.connector(),
			"table.include.list": "public.outbox",
			"topic.prefix":       "shop",
		}
		for _, property := range slices.Concat(slices.Collect(strings.Lines(blocks[0])), extra) {
			name, value, _ := strings.Cut(property, "=")
			config[strings.TrimSpace(name)] = strings.TrimSpace(value)
		}
		return r.configure(ctx, r.connector(), config)
	}
}

// commitOffsets restarts the task, so that a later start streams instead of taking a snapshot.
func (r *outboxRouter) commitOffsets(ctx context.Context) error {
	if err := r.call(ctx, http.MethodPost, "/connectors/"+r.connector()+"/tasks/0/restart", nil, nil); err != nil {
		return err
	}
	return r.awaitPosition(ctx, r.connector(), "lsn", 1)
}

func eventID(n int) string {
	sum := sha256.Sum256([]byte(strconv.Itoa(n)))
	return fmt.Sprintf("%x-%x-%x-%x-%x", sum[:4], sum[4:6], sum[6:8], sum[8:10], sum[10:16])
}

func eventCustomer(n int) string { return fmt.Sprint("customer-", n%routerCustomers) }

// eventPayload has the order and the spaces in which PostgreSQL prints jsonb.
func eventPayload(n int) string { return fmt.Sprintf(`{"note": "café", "amount": %d.50}`, n) }

// send inserts events, each in a transaction of its own.
func (r *outboxRouter) send(ctx context.Context) error {
	var statements strings.Builder
	for range eventsPerSend {
		n := r.events
		fmt.Fprintf(&statements, "BEGIN; INSERT INTO outbox VALUES ('%s', 'payment', '%s', 'paid', '%s'); COMMIT;",
			eventID(n), eventCustomer(n), eventPayload(n))
		r.events++
	}
	return r.sql(ctx, statements.String())
}

// verify waits until the topic has each event once, in the order of its customer.
func (r *outboxRouter) verify(ctx context.Context) error {
	want := make(map[string][]string)
	for n := range r.events {
		want[eventCustomer(n)] = append(want[eventCustomer(n)], eventID(n)+" "+eventPayload(n))
	}

	return await(ctx, func() error {
		partitions, err := r.f.oncemq.read(ctx, routerTopic)
		if err != nil {
			return err
		}

		got := make(map[string][]string)
		for _, record := range slices.Concat(partitions...) {
			got[string(record.Key)] = append(got[string(record.Key)], idHeader(record)+" "+string(record.Value))
		}
		for _, customer := range slices.Concat(slices.Sorted(maps.Keys(got)), slices.Sorted(maps.Keys(want))) {
			if err := compare(customer, got[customer], want[customer]); err != nil {
				return err
			}
		}
		return nil
	})
}

func idHeader(record *kgo.Record) string {
	for _, header := range record.Headers {
		if header.Key == "id" {
			return string(header.Value)
		}
	}
	return ""
}

func (r *outboxRouter) findFirstEvent(ctx context.Context) error {
	_, err := output(ctx, r.f.binary, "key", "get", routerTopic, eventID(0), "-b", r.f.oncemq.bootstrap())
	return err
}

// count returns how many of the topic's records had an outcome of oncemq_dedup_records_total.
func (r *outboxRouter) count(ctx context.Context, outcome string) (total int, _ error) {
	for i := range r.f.nodes.Nodes() {
		metrics, err := r.f.nodes.Node(i).Metrics(ctx)
		if err != nil {
			return 0, err
		}
		records, _ := metrics.Sum("oncemq_dedup_records_total", `topic="`+routerTopic+`"`, `outcome="`+outcome+`"`)
		total += int(records) // only leaders have the series
	}
	return total, nil
}

// awaitCount returns an action that waits until at least a number of records had an outcome.
func (r *outboxRouter) awaitCount(outcome string, want int) func(context.Context) error {
	return func(ctx context.Context) error {
		return await(ctx, func() error {
			got, err := r.count(ctx, outcome)
			if err == nil && got < want {
				err = fmt.Errorf("%d records had the outcome %s, want %d", got, outcome, want)
			}
			return err
		})
	}
}

func (r *outboxRouter) checkNoConflicts(ctx context.Context) error {
	conflicts, err := r.count(ctx, "conflicting")
	if err == nil && conflicts > 0 {
		err = fmt.Errorf("%d repeated events were conflicts", conflicts)
	}
	return err
}

// repeatAll returns an action in which a new connector with further properties sends all events
// again. Each must have the outcome.
func (r *outboxRouter) repeatAll(outcome string, extra ...string) func(context.Context) error {
	return func(ctx context.Context) error {
		before, err := r.count(ctx, outcome)
		if err != nil {
			return err
		}
		return sequence(r.replaceConnector(extra...), r.awaitCount(outcome, before+r.events))(ctx)
	}
}

func (r *outboxRouter) startExactlyOnce(ctx context.Context) error {
	r.extra = []string{"exactly.once.source.support=enabled"}
	return r.start(ctx)
}

// awaitRejection waits until the task has failed with the error that the manual names.
func (r *outboxRouter) awaitRejection(ctx context.Context) error {
	return await(ctx, func() error {
		var status struct{ State, Trace string }
		if err := r.call(ctx, http.MethodGet, "/connectors/"+r.connector()+"/tasks/0/status", nil, &status); err != nil {
			return err
		}

		switch {
		case status.State != "FAILED":
			return errors.New("the task is " + status.State)
		case !strings.Contains(status.Trace, routerRejection):
			return fmt.Errorf("%w: the task failed with %s", errWrongResult, status.Trace)
		}
		return nil
	})
}
