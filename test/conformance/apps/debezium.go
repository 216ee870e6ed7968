package main

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net"
	"os/exec"
	"os/user"
	"slices"
	"strconv"
	"strings"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

const (
	changesTopic = "db.shop.orders"
	historyTopic = "schema-history"
)

// changeCapture streams the rows of a MariaDB table with Debezium. The binary log has no column
// names, so after a restart only the schema history can tell which columns an older row had.
type changeCapture struct {
	*worker
	port     string   // of the database
	column   int      // the table's second column is named cN, and renamed with each row
	rows     []string // as the events must show them
	position int64    // in the binary log, before the last row
}

func debeziumSteps(f *fixture) []step {
	c := &changeCapture{worker: &worker{f: f, project: "debezium"}}
	round := sequence(c.send, c.verify)
	return []step{
		{"start MariaDB and a worker", sequence(c.startDatabase, c.start)},
		{"take a snapshot of a table", sequence(c.send, c.createConnector, c.verify)},
		{"work until the offsets are compacted", func(ctx context.Context) error {
			return f.oncemq.workUntilCompacted(ctx, round, workerOffsets)
		}},
		{"the schema history is kept forever", func(ctx context.Context) error {
			return f.oncemq.awaitSettings(ctx, historyTopic, "cleanup.policy=delete", "retention.bytes=-1")
		}},
		{"kill each node", func(ctx context.Context) error { return f.killEachNode(ctx, c.send, c.verify) }},
		{"kill the worker", func(ctx context.Context) error {
			if err := c.awaitPosition(ctx, "orders", "pos", c.position); err != nil {
				return err
			}
			return c.kill(ctx)
		}},
		{"restart: every row once, with the columns of its time", sequence(c.send, c.send, c.start, round)},
	}
}

func (c *changeCapture) startDatabase(ctx context.Context) error {
	server, err := exec.LookPath("mariadbd")
	if err != nil {
		server = "/usr/sbin/mariadbd" // Debian's location, which only root has in its PATH
	}
	account, err := user.Current()
	if err != nil {
		return err
	}
	addr, err := brokerproc.FreeAddr()
	if err != nil {
		return err
	}
	if _, c.port, err = net.SplitHostPort(addr); err != nil {
		return err
	}
	options := []string{"--no-defaults", "--datadir=" + c.f.path("mariadb"), "--user=" + account.Username, "--innodb-log-file-size=4M"}
	install := slices.Concat([]string{"mariadb-install-db"}, options, []string{"--auth-root-authentication-method=normal", "--skip-test-db"})
	if _, err := output(ctx, install...); err != nil {
		return err
	}
	_, err = c.f.start("mariadb", slices.Concat([]string{server}, options, []string{"--bind-address=127.0.0.1", "--port=" + c.port,
		"--socket=socket", "--server-id=1", "--log-bin=binlog", "--binlog-format=ROW"})...)
	if err != nil {
		return err
	}
	return await(ctx, func() error {
		_, err := c.sql(ctx, "CREATE DATABASE shop; CREATE TABLE shop.orders (id INT PRIMARY KEY, c0 INT)")
		return err
	})
}

func (c *changeCapture) sql(ctx context.Context, statements string) (string, error) {
	return output(ctx, "mariadb", "--no-defaults", "--host=127.0.0.1", "--port="+c.port, "--user=root", "--skip-column-names", "--execute="+statements)
}

func (c *changeCapture) createConnector(ctx context.Context) error {
	return c.configure(ctx, "orders", map[string]string{
		"connector.class":       "io.debezium.connector.mariadb.MariaDbConnector",
		"database.hostname":     "127.0.0.1",
		"database.port":         c.port,
		"database.user":         "root",
		"database.server.id":    "2",
		"database.include.list": "shop",
		"topic.prefix":          "db",

		"schema.history.internal.kafka.bootstrap.servers":     c.f.oncemq.bootstrap(),
		"schema.history.internal.kafka.topic":                 historyTopic,
		"schema.history.internal.kafka.query.timeout.ms":      "60000",
		"schema.history.internal.producer.enable.idempotence": "true",
		"schema.history.internal.producer.acks":               "all",
		"schema.history.internal.producer.retries":            "2147483647",

		"topic.creation.default.replication.factor": "3",
		"topic.creation.default.partitions":         "1",
		"value.converter":                           "org.apache.kafka.connect.json.JsonConverter",
		"value.converter.schemas.enable":            "false",
	})
}

// send inserts a row, renames the column, and inserts another row.
func (c *changeCapture) send(ctx context.Context) error {
	id := len(c.rows)
	status, err := c.sql(ctx, fmt.Sprintf("USE shop; INSERT INTO orders VALUES (%d, 0); ALTER TABLE orders RENAME COLUMN c%d TO c%d;"+
		"SHOW MASTER STATUS; INSERT INTO orders VALUES (%d, 0)", id, c.column, c.column+1, id+1))
	if err != nil {
		return err
	}
	var file string
	if _, err := fmt.Sscan(status, &file, &c.position); err != nil {
		return fmt.Errorf("parse binary log position %q: %w", status, err)
	}
	c.rows = append(c.rows, fmt.Sprintf("c %d c%d,id", id, c.column), fmt.Sprintf("c %d c%d,id", id+1, c.column+1))
	c.column++
	if id == 0 { // the snapshot reads the first two rows, after the rename
		c.rows = []string{"r 0 c1,id", "r 1 c1,id"}
	}
	return nil
}

// verify waits for one event for each row, with its operation, ID and column names.
func (c *changeCapture) verify(ctx context.Context) error {
	return await(ctx, func() error {
		partitions, err := c.f.oncemq.read(ctx, changesTopic)
		if err != nil {
			return err
		}
		var got []string
		for _, r := range partitions[0] {
			var event struct {
				Op    string
				After map[string]int
			}
			if err := json.Unmarshal(r.Value, &event); err != nil {
				return fmt.Errorf("%w: event %q: %w", errWrongResult, r.Value, err)
			}
			got = append(got, event.Op+" "+strconv.Itoa(event.After["id"])+" "+strings.Join(slices.Sorted(maps.Keys(event.After)), ","))
		}
		return compare(changesTopic, got, c.rows)
	})
}
