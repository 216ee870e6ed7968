//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/oncemq/oncemq/internal/testutil/apachekafka"
)

// startApplication starts a Java class with the jars of a project of the conformance tests.
func (s *session) startApplication(ctx context.Context, project, class string, args ...string) (*apachekafka.Process, error) {
	root, err := exec.CommandContext(ctx, "go", "list", "-m", "-f", "{{.Dir}}").Output()
	if err != nil {
		return nil, fmt.Errorf("find the module: %w", err)
	}
	pom := filepath.Join(strings.TrimSpace(string(root)), "test", "conformance", "apps", project, "pom.xml")
	lib := filepath.Join(s.dir, project)
	if err := apachekafka.DownloadJars(ctx, pom, lib); err != nil {
		return nil, err
	}

	java := []string{"-Xmx1g", "-Xms1g", "-XX:+UseG1GC", "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", "-cp", filepath.Join(lib, "*"), class}
	return apachekafka.StartProcess(filepath.Join(s.dir, project+".log"), "java", append(java, args...)...)
}

// awaitWhileRunning is await for the work of a process. It fails if the process exits, and its
// error has the process's output.
func awaitWhileRunning(ctx context.Context, p *apachekafka.Process, what string, interval time.Duration, done func() (bool, error)) error {
	err := await(ctx, what, interval, func() (bool, error) {
		select {
		case <-p.Done():
			return false, errors.New("the process exited")
		default:
			return done()
		}
	})
	if err != nil {
		return fmt.Errorf("%w\n%s", err, p.Output())
	}
	return nil
}

// awaitRecords returns the records per second at which a process raises a count to total. The time
// counts from the last check that found no record, so it includes no process's start.
func awaitRecords(ctx context.Context, p *apachekafka.Process, total int64, count func() int64) (float64, error) {
	began := time.Now()
	progressed := false

	err := awaitWhileRunning(ctx, p, "the records of the backlog", pollInterval, func() (bool, error) {
		checked := time.Now()
		arrived := count()
		if progressed = progressed || arrived > 0; !progressed {
			began = checked
		}
		return arrived >= total, nil
	})
	return float64(total) / time.Since(began).Seconds(), err
}
