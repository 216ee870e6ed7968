//go:build soak && linux

package machines_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"testing"
)

// load is a run of `oncemq verify` that writes until the test interrupts it.
type load struct {
	o     *operator
	name  string
	cmd   *exec.Cmd
	topic string
}

var createdTopic = regexp.MustCompile(`created topic (\S+):`)

func startLoad(t *testing.T, o *operator, name, flags string) *load {
	t.Helper()
	command := fmt.Sprintf("oncemq verify --json --keep-topic --partitions 2 --rate 10 --duration 2h --timeout %v %s", patience, flags)
	l := &load{o: o, name: name, cmd: o.start(name, command)}

	await(t, "the topic of "+name, func() error {
		match := createdTopic.FindStringSubmatch(o.read(name + ".log"))
		if match == nil {
			return errors.New("it is not in the log")
		}
		l.topic = match[1]
		return nil
	})
	return l
}

// awaitProgress waits until every partition has committed more records.
func (l *load) awaitProgress(t *testing.T) {
	t.Helper()
	const records = 20

	goals := map[int]int64{}
	await(t, "new records of "+l.name, func() error {
		var topic struct {
			Partitions []struct {
				End *int64 `json:"end_offset"`
			}
		}
		if err := l.o.query("oncemq topic describe "+l.topic, &topic); err != nil {
			return err
		}

		var behind error
		for i, partition := range topic.Partitions {
			if partition.End == nil {
				return fmt.Errorf("partition %d has no leader", i)
			}
			if goals[i] == 0 {
				goals[i] = *partition.End + records
			}
			if *partition.End < goals[i] {
				behind = fmt.Errorf("partition %d ends at %d, want %d", i, *partition.End, goals[i])
			}
		}
		return behind
	})
}

// finish ends the writing, after which the command compares its acknowledgments with the log.
func (l *load) finish(t *testing.T) {
	t.Helper()
	if err := l.cmd.Process.Signal(os.Interrupt); err != nil {
		t.Fatal(err)
	}
	exit := l.cmd.Wait()

	var report struct {
		Result                                    string
		Interrupted                               bool
		Acknowledged, Read, Retries, Deduplicated int
		Lost, Duplicated, Reordered               int
	}
	out := l.o.read(l.name + ".out")
	if err := json.Unmarshal([]byte(out), &report); err != nil {
		t.Fatalf("%s ended with %v, and printed no report: %v", l.name, exit, err)
	}

	// A run that was not interrupted has ended before the last power cut.
	if report.Result != "passed" || !report.Interrupted {
		t.Fatalf("%s ended with %v, want a run that passed after the interrupt:\n%s", l.name, exit, out)
	}
	t.Logf("%s: %+v", l.name, report)
}
