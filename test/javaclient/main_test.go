//go:build integration

package javaclient

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/testutil/apachekafka"
	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// waitTimeout limits every wait for a broker or a Java program. It only ends hangs.
const waitTimeout = 5 * time.Minute

var workDir string

func TestMain(m *testing.M) {
	var err error
	if workDir, err = os.MkdirTemp("", "oncemq-javaclient-"); err != nil {
		fmt.Fprintln(os.Stderr, "javaclient:", err)
		os.Exit(1)
	}
	code := m.Run()
	if err := os.RemoveAll(workDir); err != nil {
		fmt.Fprintln(os.Stderr, "javaclient: clean up:", err)
		code = 1
	}
	os.Exit(code)
}

var (
	buildOnce    = sync.OnceValues(func() (string, error) { return brokerproc.Build(context.Background(), workDir) })
	downloadOnce = sync.OnceValues(func() (string, error) {
		return apachekafka.Download(context.Background(), filepath.Join(workDir, "jars"))
	})
)

// startBroker starts a broker with the given NAME=VALUE settings. It is killed when the test ends.
func startBroker(t *testing.T, set ...string) *brokerproc.Broker {
	t.Helper()
	binary, err := buildOnce()
	if err != nil {
		t.Fatal(err)
	}
	b, err := brokerproc.Start(brokerproc.Config{Binary: binary, Data: t.TempDir(), Set: set})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := b.Kill(); err != nil || t.Failed() {
			t.Errorf("kill broker: %v; its output:\n%s", err, b.Output())
		}
	})
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	if _, err := b.AwaitReady(ctx); err != nil {
		t.Fatal(err)
	}
	return b
}

func dial(t *testing.T, b *brokerproc.Broker) *rawclient.Client {
	t.Helper()
	c, err := rawclient.Dial(b.Addr(), rawclient.Options{Timeout: waitTimeout})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	return c
}

// runJava runs a program from testdata, such as "MinBytes.java", with Kafka's jars on the class
// path. It returns the standard output. The program must exit with 0.
func runJava(t *testing.T, program string, args ...string) string {
	t.Helper()
	lib, err := downloadOnce()
	if err != nil {
		t.Fatal(err)
	}
	source := filepath.Join("testdata", program)
	if _, err := os.Stat(source); err != nil { // also makes the test cache depend on the file
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	options := []string{"-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Djava.io.tmpdir=" + t.TempDir(),
		"-cp", filepath.Join(lib, "*"), source}
	cmd := exec.CommandContext(ctx, "java", append(options, args...)...)
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	stdout, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s: %v\n%s%s", program, errors.Join(err, ctx.Err()), stdout, stderr.Bytes())
	}
	return string(stdout)
}
