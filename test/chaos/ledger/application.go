package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/testutil/pgtest"
)

// The example's names.
const (
	exampleDir      = "examples/ledger"
	topic           = "payments"
	partitions      = 6
	bookkeeperGroup = "bookkeepers"
	chargerGroup    = "chargers"
	deadLetterTopic = "dlq." + chargerGroup
	retryTopic      = "retry." + chargerGroup
)

var topics = []string{topic, deadLetterTopic, retryTopic}

// application has the programs and databases of examples/ledger, and the relays. None of them is
// lost with a site.
type application struct {
	// The provider's database is on the ledger's server.
	shopDB, ledgerDB, providerDB database
	shopReplica                  *pgtest.Server // stopped until it takes over

	shops, relays, bookkeepers, chargers []*service
	provider                             *service
	relayMetrics                         []string // HOST:PORT of each relay
}

func (a *application) workers() []*service { return slices.Concat(a.bookkeepers, a.chargers) }

// clients returns the services that connect to the active site.
func (a *application) clients() []*service { return slices.Concat(a.relays, a.workers()) }

// build reads the runbook, builds the binary, and installs the example's packages.
func (w *world) build(ctx context.Context) (err error) {
	if w.runbook, err = readRunbook("docs/standby.md"); err != nil {
		return err
	}

	installed := make(chan error, 1)
	go func() { installed <- w.installPackages(ctx) }()
	if w.without == "keys" {
		err = w.Build(ctx, keylessEdits.Build)
	} else {
		err = w.Build(ctx, brokerproc.Build)
	}
	return errors.Join(err, <-installed)
}

func (w *world) installPackages(ctx context.Context) error {
	w.python = w.Path("venv/bin/python")
	if _, err := w.Output(ctx, "python3", "-m", "venv", w.Path("venv")); err != nil {
		return err
	}
	_, err := w.Output(ctx, w.python, "-m", "pip", "install", "-q", "-r", filepath.Join(exampleDir, "requirements.txt"))
	return err
}

// install creates what the example's setup.sh does, and the applications' users.
func (w *world) install(ctx context.Context) error {
	if err := w.createDatabases(ctx); err != nil {
		return err
	}

	for _, s := range []*site{w.prod, w.standby} {
		for _, user := range []string{"relay", "worker"} {
			if err := w.Oncemq(ctx, "user", "create", user, "--password-file", w.Path("password"), "--profile", s.name); err != nil {
				return err
			}
		}
		if err := w.saveProfile(ctx, s, s.name+"-relay", "relay"); err != nil {
			return err
		}
	}

	// The queue retries sooner and more often than by default. A run then does not wait for minutes
	// after a few failed attempts, and a payment still outlasts three minutes of them.
	for _, command := range []string{
		fmt.Sprintf("topic create payments --partitions %d --idempotency-keys", partitions),
		"group create chargers --share --ordered --topic payments --config share.fetch.max.records=10 " +
			"--config share.delivery.count.limit=25 --config share.retry.backoff.ms=500 --config share.retry.backoff.max.ms=10000",
		"acl allow User:relay --operation write,read,describe,describe_configs --topic payments",
		"acl allow User:worker --consume --topic payments,retry.chargers --group bookkeepers --group chargers",
	} {
		if err := w.Oncemq(ctx, with(strings.Fields(command), "--profile", w.prod.name)...); err != nil {
			return err
		}
	}
	return nil
}

func (w *world) createDatabases(ctx context.Context) error {
	outboxSchema, err := w.Output(ctx, w.Command("outbox", "schema")...)
	if err != nil {
		return err
	}
	shopServer, err := w.startServer(ctx, "shop-database")
	if err != nil {
		return err
	}
	ledgerServer, err := w.startServer(ctx, "ledger-database")
	if err != nil {
		return err
	}

	w.shopDB.server = shopServer
	w.ledgerDB.server = ledgerServer
	w.providerDB.server = ledgerServer
	for file, db := range map[string]*database{"shop.sql": &w.shopDB, "ledger.sql": &w.ledgerDB, "provider.sql": &w.providerDB} {
		schema, err := os.ReadFile(filepath.Join(exampleDir, file))
		if err != nil {
			return err
		}
		if err := db.create(ctx, string(schema)); err != nil {
			return fmt.Errorf("%s: %w", file, err)
		}
	}

	if w.without == "constraint" {
		if err := w.dropConstraint(ctx); err != nil {
			return err
		}
	}
	return w.shopDB.exec(ctx, string(outboxSchema))
}

// startApplication starts one provider, and two of each other program.
func (w *world) startApplication(ctx context.Context) error {
	providerAddr, err := brokerproc.FreeAddr()
	if err != nil {
		return err
	}
	providerURL := "PROVIDER_URL=http://" + providerAddr
	w.provider = w.newProgram("provider", "provider.py", providerURL, "PROVIDER_DB="+w.providerDB.url)

	bookkeeperConfig := clientConfig(map[string]any{
		"session.timeout.ms":      sessionTimeout.Milliseconds(),
		"heartbeat.interval.ms":   1000,
		"auto.commit.interval.ms": 1000,
	})
	for _, n := range []string{"-1", "-2"} {
		w.shops = append(w.shops, w.newProgram("shop"+n, "shop.py", "SHOP_DB="+w.shopDB.url, "PGAPPNAME=shop"))
		w.bookkeepers = append(w.bookkeepers, w.newProgram("bookkeeper"+n, "bookkeeper.py", "LEDGER_DB="+w.ledgerDB.url, bookkeeperConfig))
		w.chargers = append(w.chargers, w.newProgram("charger"+n, "charger.py", providerURL, clientConfig(map[string]any{})))

		metricsAddr, err := brokerproc.FreeAddr()
		if err != nil {
			return err
		}
		w.relayMetrics = append(w.relayMetrics, metricsAddr)
		w.relays = append(w.relays, w.newService("relay"+n, false, func() []string {
			return w.Command("outbox", "run", "--db", w.shopDB.url, "--metrics-listen", metricsAddr, "--profile", w.active.name+"-relay")
		}))
	}

	if err := startAll(ctx, slices.Concat(w.shops, w.clients(), []*service{w.provider})...); err != nil {
		return err
	}
	if err := w.awaitProcessed(ctx, w.started); err != nil {
		return err
	}
	w.Logf("payments are being booked and charged")
	return nil
}

// newProgram returns a service for one of the example's scripts, with NAME=VALUE variables.
func (w *world) newProgram(name, script string, variables ...string) *service {
	return w.newService(name, true, func() []string {
		return slices.Concat(
			[]string{"env", "BOOTSTRAP_SERVERS=" + w.active.bootstrap()}, variables,
			[]string{w.python, "-B", filepath.Join(exampleDir, script)})
	})
}

// clientConfig adds the workers' login to librdkafka properties, and returns the variable for them.
func clientConfig(properties map[string]any) string {
	properties["security.protocol"] = "SASL_PLAINTEXT"
	properties["sasl.mechanism"] = "SCRAM-SHA-512"
	properties["sasl.username"] = "worker"
	properties["sasl.password"] = password
	properties["reconnect.backoff.max.ms"] = 1000

	text, _ := json.Marshal(properties) // strings and numbers cannot fail
	return "CLIENT_CONFIG=" + string(text)
}
