package diskspace

import (
	"fmt"
	"math"
	"slices"
	"testing"
	"time"
)

const gib = int64(1) << 30

// fillingDisk feeds a trend with one replica for each topic.
type fillingDisk struct {
	trend    trend
	now      time.Time
	room     int64
	replicas []Replica
}

func newFillingDisk(room int64, topics ...string) *fillingDisk {
	d := &fillingDisk{now: time.Unix(1e9, 0), room: room}
	for i, name := range topics {
		d.replicas = append(d.replicas, Replica{Group: uint64(i), Topic: name})
	}
	d.measure()
	return d
}

func (d *fillingDisk) measure() Forecast { return d.trend.add(d.now, d.room, d.replicas) }

func (d *fillingDisk) write(replica int, bytes int64) {
	d.replicas[replica].Bytes += bytes
	d.room -= bytes
}

// run lets the first replica grow for some hours, and returns the last forecast.
func (d *fillingDisk) run(hours int, bytesPerHour int64) (f Forecast) {
	for range hours * 4 {
		d.now = d.now.Add(time.Hour / 4)
		d.write(0, bytesPerHour/4)
		f = d.measure()
	}
	return f
}

func wantRate(t *testing.T, f Forecast, want int64) {
	t.Helper()
	if math.Abs(float64(f.BytesPerDay-want)) > float64(want)/20 {
		t.Errorf("forecast = %+v, want %d bytes a day", f, want)
	}
}

func TestForecastWarnsAWeekAhead(t *testing.T) {
	d := newFillingDisk(240*gib, "payments", "idle")
	f := d.run(48, gib)
	want := []TopicUsage{{"payments", 48 * gib, 24 * gib}, {"idle", 0, 0}}
	if f.Remaining != 8*day || f.Filling || f.Observed != day || !slices.Equal(f.Topics, want) {
		t.Errorf("after two days: %+v, want 8 days left and the topics %v", f, want)
	}

	if f = d.run(25, gib); !f.Filling {
		t.Errorf("with less than a week left: %+v", f)
	}
	if f = d.run(25, 0); f.Filling || f.Remaining >= 0 || f.BytesPerDay != 0 {
		t.Errorf("after an idle day: %+v, want no growth", f)
	}
}

func TestShortObservationGivesNoWarning(t *testing.T) {
	d := newFillingDisk(100*gib, "payments")
	d.now = d.now.Add(minObserved / 2)
	d.write(0, gib)
	if f := d.measure(); f.Remaining >= 0 || f.BytesPerDay != 0 || f.Topics[0].Bytes != gib {
		t.Errorf("after half a minute: %+v, want a size and no rate", f)
	}

	d.now = d.now.Add(minObserved / 2)
	if f := d.measure(); f.Remaining.Round(time.Second) != 99*time.Minute || f.Filling {
		t.Errorf("after a minute: %+v, want 99 minutes and no warning", f)
	}
}

func TestOneTimeChangesDoNotDistortTheRate(t *testing.T) {
	for name, change := range map[string]func(*fillingDisk){
		"an enlarged disk": func(d *fillingDisk) { d.room += 1000 * gib },
		"a trimmed topic":  func(d *fillingDisk) { d.write(1, -100*gib) },
		"a deleted topic": func(d *fillingDisk) {
			d.write(1, -100*gib)
			d.replicas = d.replicas[:1]
		},
		"a copied replica": func(d *fillingDisk) {
			d.replicas[1].Copying = true
			d.measure()
			d.write(1, 200*gib)
			d.replicas[1].Copying = false
		},
		"an unmeasurable disk": func(d *fillingDisk) {
			room := d.room
			d.room = math.MaxInt64
			d.measure()
			d.room = room
		},
	} {
		t.Run(name, func(t *testing.T) {
			d := newFillingDisk(1000*gib, "payments", "archive")
			d.write(1, 100*gib)
			d.run(30, gib)
			change(d)
			wantRate(t, d.run(1, gib), 24*gib)
		})
	}
}

func TestRetentionThatKeepsUpIsNoGrowth(t *testing.T) {
	d := newFillingDisk(50*gib, "logs")
	var f Forecast
	for range 12 {
		d.run(4, gib)
		d.write(0, -4*gib)
		f = d.measure()
	}
	if f.Filling || f.BytesPerDay != 0 {
		t.Errorf("forecast = %+v, want no growth", f)
	}
}

func TestOtherProgramsCountWithoutExtrapolation(t *testing.T) {
	d := newFillingDisk(100*gib, "idle")
	d.room -= gib
	wantRate(t, d.run(1, 0), gib)
}

func TestSmallTopicIsListedIfItGrows(t *testing.T) {
	names := []string{"small"}
	for i := range 20 {
		names = append(names, fmt.Sprint("large", i))
	}
	d := newFillingDisk(1000*gib, names...)
	for i := range 20 {
		d.write(i+1, 10*gib+int64(i))
	}
	d.run(26, 0)

	var got []string
	for _, usage := range d.run(1, gib).Topics {
		got = append(got, usage.Topic)
	}
	if want := []string{"large19", "large18", "large17", "large16", "large15", "small"}; !slices.Equal(got, want) {
		t.Errorf("topics = %v, want %v", got, want)
	}
}
