package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

// The group and the state topics of a worker.
const (
	workerGroup   = "connect"
	workerConfigs = "connect-configs"
	workerOffsets = "connect-offsets"
	workerStatus  = "connect-status"
)

// A worker is a Kafka Connect worker in distributed mode. It creates its state topics itself.
type worker struct {
	f       *fixture
	project string   // whose pom.xml has the connectors
	extra   []string // properties with which start runs the worker
	addr    string   // of the REST API
	program *program
}

// command writes the worker's properties, followed by extra ones, and returns its command.
func (w *worker) command(ctx context.Context, extra ...string) (command []string, err error) {
	if w.addr, err = brokerproc.FreeAddr(); err != nil {
		return nil, err
	}
	properties := slices.Concat([]string{
		"bootstrap.servers=" + w.f.oncemq.bootstrap(),
		"listeners=http://" + w.addr,
		"group.id=" + workerGroup,
		"config.storage.topic=" + workerConfigs,
		"offset.storage.topic=" + workerOffsets,
		"status.storage.topic=" + workerStatus,
		"offset.storage.partitions=3",
		"status.storage.partitions=2",
		"key.converter=org.apache.kafka.connect.storage.StringConverter",
		"value.converter=org.apache.kafka.connect.storage.StringConverter",
		"plugin.discovery=service_load",
		"producer.enable.idempotence=true", // Connect turns it off by default
	}, workerTimes(""), longSession("consumer."),
		eagerCompaction("config.storage."), eagerCompaction("offset.storage."), eagerCompaction("status.storage."), extra)
	if err := w.f.writeLines("worker.properties", properties...); err != nil {
		return nil, err
	}
	return w.f.java(ctx, w.project, "org.apache.kafka.connect.cli.ConnectDistributed", w.f.path("worker.properties"))
}

// workerTimes returns the properties, with a prefix, of a worker that commits often and does not
// give up on a commit or a task because the machine is slow.
func workerTimes(prefix string) []string {
	return append(longSession(prefix), prefix+"offset.flush.interval.ms=200", prefix+"offset.flush.timeout.ms=60000",
		prefix+"task.shutdown.graceful.timeout.ms=60000", prefix+"worker.sync.timeout.ms=60000")
}

// start starts the worker and waits until it has read its state and joined its group.
func (w *worker) start(ctx context.Context) error {
	command, err := w.command(ctx, w.extra...)
	if err != nil {
		return err
	}
	if w.program, err = w.f.start("worker", command...); err != nil {
		return err
	}
	return await(ctx, func() error { return w.call(ctx, http.MethodGet, "/health", nil, nil) })
}

// kill kills the worker, whose sink connectors have the given consumer groups.
func (w *worker) kill(ctx context.Context, groups ...string) error {
	if err := w.program.kill(); err != nil {
		return err
	}
	return w.f.oncemq.removeMembers(ctx, append(groups, workerGroup)...)
}

// call sends a request to the REST API. body and result are JSON values, or nil.
func (w *worker) call(ctx context.Context, method, path string, body, result any) error {
	var encoded bytes.Buffer
	if body != nil {
		if err := json.NewEncoder(&encoded).Encode(body); err != nil {
			return err
		}
	}
	req, err := http.NewRequestWithContext(ctx, method, "http://"+w.addr+path, &encoded)
	if err != nil {
		return err
	}
	req.Header.Set("Content-Type", "application/json")
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	switch {
	case err != nil:
		return err
	case resp.StatusCode >= http.StatusMultipleChoices:
		return fmt.Errorf("%s %s: %s: %s", method, path, resp.Status, text)
	case result != nil:
		return json.Unmarshal(text, result)
	}
	return nil
}

// configure creates or changes a connector. It retries, because a worker rejects changes during a
// rebalance.
func (w *worker) configure(ctx context.Context, connector string, config map[string]string) error {
	return await(ctx, func() error { return w.call(ctx, http.MethodPut, "/connectors/"+connector+"/config", config, nil) })
}

// awaitPosition waits until a field of a source connector's committed offset has reached a value.
func (w *worker) awaitPosition(ctx context.Context, connector, field string, want int64) error {
	return await(ctx, func() error {
		var committed struct {
			Offsets []struct{ Offset map[string]any }
		}
		if err := w.call(ctx, http.MethodGet, "/connectors/"+connector+"/offsets", nil, &committed); err != nil {
			return err
		}
		for _, partition := range committed.Offsets {
			if position, _ := partition.Offset[field].(float64); int64(position) >= want {
				return nil
			}
		}
		return fmt.Errorf("%s has committed %v, want %s %d", connector, committed.Offsets, field, want)
	})
}
