package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/oncemq/oncemq/producer"
)

// OnceMQ's own clients need no client program.
const (
	ownCommand = "oncemq"          // oncemq produce
	ownPackage = "oncemq-producer" // package producer
)

var (
	needsJava       = []string{"java", "javac", "mvn"}
	needsMicromamba = []string{"micromamba"}
)

// deliverers are the programs that have only the deliver command. They use so little of a client
// that one program serves all of its versions. Any other client has the command in its usual program.
var deliverers = []client{
	{name: "sarama", build: goProgram("saramadeliver")},
	{name: "sarama-1.61.0", build: earlierSarama("1.61.0")},
	{name: "sarama-1.47", build: earlierSarama("1.47")},
	{name: "sarama-1.38", build: earlierSarama("1.38")},
	{name: "sarama-1.29", build: earlierSarama("1.29")},
	{name: "java", needs: needsJava, build: javaClasses("java/pom.xml", "4.4.0", "Deliver")},
	{name: "java-3.9", needs: needsJava, build: javaClasses("java/pom.xml", "3.9.2", "Deliver")},
	{name: "java-2.8", needs: needsJava, build: javaClasses("java/pom.xml", "2.8.2", "Deliver")},
	{name: "confluent-kafka", needs: []string{"python3"}, build: pythonProgram("confluentdeliver.py")},
	{name: "confluent-kafka-1.9", needs: needsMicromamba, build: oldPythonProgram("confluentdeliver.py")},
	{name: "kafka-python", needs: []string{"python3"}, build: pythonProgram("kafkapythondeliver.py")},
	{name: "kafka-python-2.0", needs: needsMicromamba, build: oldPythonProgram("kafkapythondeliver.py")},
}

func earlierSarama(version string) builder {
	return func(ctx context.Context, root, dir string) ([]string, error) {
		path := filepath.Join(dir, "sarama-"+version)
		modfile := filepath.Join("saramadeliver", version+".mod")
		return []string{path}, do(ctx, filepath.Join(root, "go"), "go", "build", "-modfile", modfile, "-o", path, "./saramadeliver")
	}
}

// prepareDeliverer builds the program with a client's deliver command. OnceMQ's clients have none.
func prepareDeliverer(ctx context.Context, name, root, dir string) (command []string, err error) {
	if name == ownCommand || name == ownPackage {
		return nil, nil
	}
	if i := slices.IndexFunc(deliverers, func(c client) bool { return c.name == name }); i >= 0 {
		return deliverers[i].prepare(ctx, root, dir)
	}
	return find(name).prepare(ctx, root, dir)
}

// deliverer is a running client.
type deliverer struct {
	// deliver sends payments, and returns the IDs of those whose sends have succeeded.
	deliver func(ids []string) ([]string, error)
	// stop ends the client, and returns its log.
	stop func() string
}

// programDeliverer starts a client program. timeout limits each of its commands.
func programDeliverer(ctx context.Context, command []string, bootstrap string, options []string, timeout time.Duration) (deliverer, error) {
	p, err := startProgram(ctx, command, bootstrap)
	if err != nil {
		return deliverer{}, err
	}

	deliver := func(ids []string) ([]string, error) {
		return p.call(timeout, "deliver", strings.Join(append([]string{paymentsTopic, strings.Join(ids, ",")}, options...), " "))
	}
	return deliverer{deliver: deliver, stop: p.stop}, nil
}

// commandDeliverer runs `oncemq produce` for each call.
func commandDeliverer(ctx context.Context, cli commandLine, dir string) deliverer {
	deliver := func(ids []string) ([]string, error) {
		file := filepath.Join(dir, "payments.txt")
		if err := os.WriteFile(file, []byte(strings.Join(ids, "\n")+"\n"), 0o644); err != nil {
			return nil, fmt.Errorf("write the records: %w", err)
		}
		_, err := cli.oncemq(ctx, "produce "+paymentsTopic+" -f "+file)
		return ids, err
	}
	return deliverer{deliver: deliver, stop: func() string { return "" }}
}

// packageDeliverer sends with package producer. It is always paced, and takes only properties.
func packageDeliverer(ctx context.Context, bootstrap string, options []string) (deliverer, error) {
	properties := map[string]string{"bootstrap.servers": bootstrap}
	for _, option := range options {
		if name, value, ok := strings.Cut(option, "="); ok {
			properties[name] = value
		}
	}
	p, err := producer.New(properties)
	if err != nil {
		return deliverer{}, err
	}

	var failures error
	deliver := func(ids []string) (acknowledged []string, err error) {
		results := make([]chan error, len(ids))
		for i, id := range ids {
			results[i] = make(chan error, 1)
			record := producer.Record{Topic: paymentsTopic, Key: []byte(id), Value: []byte(id)}
			p.SendAsync(ctx, record, func(_ producer.Metadata, err error) { results[i] <- err })
			<-time.After(pacedInterval)
		}

		for i, id := range ids {
			if err := <-results[i]; err != nil {
				failures = errors.Join(failures, err)
				continue
			}
			acknowledged = append(acknowledged, id)
		}
		return acknowledged, nil
	}
	return deliverer{deliver: deliver, stop: func() string { return fmt.Sprint(errors.Join(failures, p.Close())) }}, nil
}
