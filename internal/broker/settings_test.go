package broker

import (
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/consumergroup/consumer"
	"github.com/oncemq/oncemq/internal/consumergroup/coordinator"
)

// The settings of the request handlers and of the group coordinator reach them unchanged.
func TestSettingsReachTheirOwners(t *testing.T) {
	server := strings.Fields("AutoCreateTopics CompressedCheck ConnectionIdleMax Connections FetchBytes FetchSessions FollowerFetching NumPartitions QueuedRequestBytes ReauthenticationMax RequestBytes")
	groups := strings.Fields("ConsumerGroupSize GroupInitialDelay GroupSessionMax GroupSessionMin GroupSize OffsetMetadataBytes OffsetsInterval OffsetsRetention")
	fields := reflect.TypeFor[settings.Values]()
	for i := range fields.NumField() {
		if !fields.Field(i).IsExported() {
			continue
		}
		var v settings.Values
		const odd = 1234577
		var want any = int64(odd)
		switch field := reflect.ValueOf(&v).Elem().Field(i).Addr().Interface().(type) {
		case *bool:
			*field, want = true, false // of NoAutoCreateTopics and the like
		case *int:
			*field = odd
		case *int16:
			*field, want = 12347, int64(12347)
		case *int32:
			*field = odd
		case *int64:
			*field = odd
		case *time.Duration:
			*field, want = odd*time.Millisecond, int64(odd*time.Millisecond)
		}
		name := fields.Field(i).Name
		reaches := leaves(serverSettings(v))[want] == leaves(serverSettings(settings.Values{}))[want]+1
		if reaches != slices.Contains(server, name) {
			t.Errorf("settings.Values.%s reaches the server: %v", name, reaches)
		}
		if reaches := leaves(groupsConfig(v))[int64(odd)] > 0; reaches != slices.Contains(groups, name) {
			t.Errorf("settings.Values.%s reaches the coordinator: %v", name, reaches)
		}
	}
}

func TestConsumerProtocolSettingsReachTheCoordinator(t *testing.T) {
	parse := func(assignments string) coordinator.Config {
		given, err := settings.ParseMap(strings.Fields(assignments))
		if err != nil {
			t.Fatal(err)
		}
		v := settings.Defaults().With(given)
		return groupsConfig(v)
	}
	for assignment, change := range map[string]func(*consumer.Settings){
		"": func(*consumer.Settings) {},
		"group.coordinator.rebalance.protocols=classic": func(s *consumer.Settings) { s.Disabled = true },
		"group.consumer.assignors=range":                func(s *consumer.Settings) { s.Assignors = []string{"range"} },
		"group.consumer.migration.policy=upgrade":       func(s *consumer.Settings) { s.Migration.Downgrade = false },
		"group.consumer.migration.policy=downgrade":     func(s *consumer.Settings) { s.Migration.Upgrade = false },
		"group.consumer.migration.policy=disabled":      func(s *consumer.Settings) { s.Migration = consumer.MigrationPolicy{} },
	} {
		want := consumer.DefaultSettings()
		change(&want)
		if got := parse(assignment).Consumer; !reflect.DeepEqual(got, want) {
			t.Errorf("%q gives %+v, want %+v", assignment, got, want)
		}
	}
	want := consumer.DefaultTiming()
	want.SessionTimeout, want.HeartbeatInterval = 50_000, 6_000
	config := parse("group.consumer.session.timeout.ms=50000 group.consumer.heartbeat.interval.ms=6000")
	if got := config.Timing(metadata.New().View(), "g"); got != want {
		t.Errorf("timing = %+v, want %+v", got, want)
	}
}

// leaves counts the values of all fields of a struct, with those of structs in it; numbers as
// int64.
func leaves(v any) map[any]int {
	counts := make(map[any]int)
	collect(reflect.ValueOf(v), counts)
	return counts
}

func collect(v reflect.Value, counts map[any]int) {
	for i := range v.NumField() {
		switch f := v.Field(i); f.Kind() {
		case reflect.Struct:
			collect(f, counts)
		case reflect.Bool:
			counts[f.Bool()]++
		case reflect.Int, reflect.Int16, reflect.Int32, reflect.Int64:
			counts[f.Int()]++
		}
	}
}
