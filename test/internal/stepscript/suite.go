package stepscript

import (
	"context"
	"flag"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/apachekafka"
	"github.com/oncemq/oncemq/oncemqtest"
	"github.com/oncemq/oncemq/test/internal/runner"
)

// Suite is a program under test/conformance that plays a scenarios.txt on one broker.
type Suite struct {
	// Name is the program's directory, and Scenarios is the content of its file.
	Name, Scenarios string
	// Settings are those of both brokers, as NAME=VALUE. Kafka also gets KafkaSettings.
	Settings, KafkaSettings []string
	// Play returns the outcome of each step. want returns "" while outcomes are being recorded.
	Play func(ctx context.Context, addr string, s Script, want func(Step) string) ([]string, error)
}

// Main compares Apache Kafka's outcomes with the recorded ones, or records them with --write.
func (s Suite) Main() {
	runner.Main(s.Name, func(args []string) (write bool, err error) {
		flags := flag.NewFlagSet(s.Name, flag.ExitOnError)
		flags.BoolVar(&write, "write", false, "write the outcomes to "+s.path()+" instead of comparing them")
		err = runner.Parse(flags, args)
		return write, err
	}, s.runOnKafka)
}

func (s Suite) path() string { return filepath.Join("test", "conformance", s.Name, "scenarios.txt") }

func (s Suite) runOnKafka(ctx context.Context, write bool, out io.Writer) error {
	script, want := Parse(s.Scenarios), Step.Kafka
	if write {
		want = func(Step) string { return "" }
	}

	var outcomes []string
	err := apachekafka.With(ctx, slices.Concat(s.KafkaSettings, s.Settings), func(ctx context.Context, addr string) (err error) {
		outcomes, err = s.Play(ctx, addr, script, want)
		return err
	})
	if err != nil {
		return err
	}

	if write {
		return os.WriteFile(s.path(), []byte(script.Record(outcomes)), 0o644)
	}
	if err := script.Compare(outcomes, want); err != nil {
		return err
	}
	fmt.Fprintf(out, "Apache Kafka's %d outcomes match scenarios.txt\n", len(outcomes))
	return nil
}

// Test requires OnceMQ, with transactions turned on, to have the outcomes of the scenarios.
func (s Suite) Test(t *testing.T) {
	options := []oncemqtest.Option{oncemqtest.Setting("transactions.enable", "true")}
	for _, setting := range s.Settings {
		name, value, _ := strings.Cut(setting, "=")
		options = append(options, oncemqtest.Setting(name, value))
	}
	addr := oncemqtest.Start(t, options...).Addrs()[0]

	script := Parse(s.Scenarios)
	outcomes, err := s.Play(t.Context(), addr, script, Step.OnceMQ)
	if err != nil {
		t.Fatal(err)
	}
	if err := script.Compare(outcomes, Step.OnceMQ); err != nil {
		t.Error(err)
	}
	t.Logf("%d steps", len(outcomes))
}
