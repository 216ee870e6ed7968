package broker

import (
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/base/settings"
)

// The settings of the request handlers and of the group coordinator reach them unchanged.
func TestSettingsReachTheirOwners(t *testing.T) {
	server := strings.Fields("AutoCreateTopics CompressedCheck ConnectionIdleMax Connections FetchBytes FetchSessions FollowerFetching NumPartitions QueuedRequestBytes ReauthenticationMax RequestBytes")
	groups := strings.Fields("GroupInitialDelay GroupSessionMax GroupSessionMin GroupSize OffsetMetadataBytes OffsetsInterval OffsetsRetention")
	fields := reflect.TypeFor[settings.Values]()
	for i := range fields.NumField() {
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
