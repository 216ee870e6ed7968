package clustercmd

import (
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/adminapi"
)

func TestStatusShowsTheDiskThatFillsFirst(t *testing.T) {
	const day = 24 * time.Hour
	fullIn := func(d time.Duration, topic string) *adminapi.DiskUsage {
		return &adminapi.DiskUsage{
			ObservedMillis: day.Milliseconds(),
			BytesPerDay:    new(int64(4e9)),
			FullInMillis:   new(d.Milliseconds()),
			Filling:        d < 7*day,
			Topics: []adminapi.TopicUsage{
				{Topic: topic, Bytes: 80e9, BytesPerDay: 3e9},
				{Topic: "logs", Bytes: 2e9, BytesPerDay: -1e6},
			},
		}
	}
	s := adminapi.Status{Nodes: []adminapi.Node{
		{ID: 1, Up: true, DiskUsage: fullIn(40*day, "orders")},
		{ID: 2, Up: true, DiskUsage: fullIn(5*day, "payments")},
		{ID: 3, Up: true, DiskUsage: &adminapi.DiskUsage{BytesPerDay: new(int64(0))}},
		{ID: 4, Up: true}, // runs an earlier release
	}}

	var out strings.Builder
	if err := printStatus(&out, s); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{
		`(?m)^1 .* 40 days\n2 .* 5 days\n3 .* -\n4 .* \?$`,
		`Node 2 will be out of disk space in 5 days`,
		`The disk of node 2 fills by 4\.0 GB a day, at the rate of the last 24 hours`,
		`(?m)^payments +80\.0 GB +3\.0 GB\nlogs +2\.0 GB +-1\.0 MB$`,
		`Other topics and other files on that disk take 1\.0 GB a day`,
	} {
		if !regexp.MustCompile(want).MatchString(out.String()) {
			t.Errorf("output does not match %q:\n%s", want, &out)
		}
	}
	if text := out.String(); strings.Contains(text, "orders") || strings.Contains(text, "Node 1 will") {
		t.Errorf("output has details of node 1:\n%s", text)
	}
}
