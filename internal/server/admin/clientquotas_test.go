package admin_test

import (
	"fmt"
	"math"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/security/audit"
	"github.com/oncemq/oncemq/internal/server"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/servertest"
)

type quotaOp = kmsg.AlterClientQuotasRequestEntryOp

var (
	oneByteRate   = quotaOp{Key: "producer_byte_rate", Value: 1}
	oneConnection = quotaOp{Key: "connection_creation_rate", Value: 1}
)

// quotaEntry builds an entry from words: "user=a" is a name, and "user" the default.
func quotaEntry(entity string, ops ...quotaOp) kmsg.AlterClientQuotasRequestEntry {
	entry := kmsg.AlterClientQuotasRequestEntry{Ops: ops}
	for word := range strings.FieldsSeq(entity) {
		entityType, name, named := strings.Cut(word, "=")
		entry.Entity = append(entry.Entity, kmsg.AlterClientQuotasRequestEntryEntity{Type: entityType})
		if named {
			entry.Entity[len(entry.Entity)-1].Name = &name
		}
	}
	return entry
}

func alterQuotas(c *kafkatest.Client, validateOnly bool, entries ...kmsg.AlterClientQuotasRequestEntry) string {
	var codes []int16
	req := &kmsg.AlterClientQuotasRequest{Version: 1, Entries: entries, ValidateOnly: validateOnly}
	for _, row := range kafkatest.Ask[*kmsg.AlterClientQuotasResponse](c, req).Entries {
		codes = append(codes, row.ErrorCode)
	}
	return fmt.Sprint(codes)
}

// describeQuotas takes and returns the words of quotaEntry. In a filter, "user=*" is any user.
func describeQuotas(c *kafkatest.Client, filter string, strict bool) string {
	req := &kmsg.DescribeClientQuotasRequest{Strict: strict}
	for _, part := range quotaEntry(filter).Entity {
		component := kmsg.DescribeClientQuotasRequestComponent{EntityType: part.Type, Match: part.Name}
		if part.Name == nil {
			component.MatchType = kmsg.QuotasMatchTypeDefault
		} else if *part.Name == "*" {
			component.MatchType, component.Match = kmsg.QuotasMatchTypeAny, nil
		}
		req.Components = append(req.Components, component)
	}
	resp := kafkatest.Ask[*kmsg.DescribeClientQuotasResponse](c, req)
	if resp.ErrorCode != 0 {
		return fmt.Sprint("error ", resp.ErrorCode)
	}
	var entries []string
	for _, entry := range resp.Entries {
		var words []string
		for _, part := range entry.Entity {
			if words = append(words, part.Type); part.Name != nil {
				words[len(words)-1] += "=" + *part.Name
			}
		}
		for _, v := range entry.Values {
			if v.Key != oneByteRate.Key || v.Value != oneByteRate.Value {
				words = append(words, fmt.Sprint(v.Key, ":", v.Value))
			}
		}
		entries = append(entries, strings.Join(words, " "))
	}
	return strings.Join(entries, ", ")
}

func TestClientQuotas(t *testing.T) {
	node := fakenode.New()
	var audited audit.Event // the latest
	servertest.Run(t, server.Config{Audit: func(e audit.Event) { audited = e }}, node, func(t *testing.T, _ *servertest.Harness, c *kafkatest.Client) {
		want := func(got, want string) {
			t.Helper()
			if got != want {
				t.Errorf("got %q, want %q", got, want)
			}
		}
		for _, invalid := range []kmsg.AlterClientQuotasRequestEntry{
			quotaEntry("", oneByteRate), quotaEntry("user=", oneByteRate), quotaEntry("user=a user=b", oneByteRate),
			quotaEntry("group=a", oneByteRate), quotaEntry("ip=example.com", oneConnection), quotaEntry("ip user", oneConnection),
			quotaEntry("ip", quotaOp{Key: oneConnection.Key, Value: 0.5}), quotaEntry("ip", quotaOp{Key: oneConnection.Key, Value: 1 << 31}),
			quotaEntry("user="+strings.Repeat("x", 256), oneByteRate), quotaEntry("user", oneByteRate, oneByteRate),
			quotaEntry("user", oneByteRate, quotaOp{Key: "unknown", Value: 50}), quotaEntry("user", oneConnection),
			quotaEntry("user", quotaOp{Key: "consumer_byte_rate"}), quotaEntry("user", quotaOp{Key: "consumer_byte_rate", Value: 1.5}),
			quotaEntry("user", quotaOp{Key: "producer_ids_rate", Value: math.NaN()}),
		} {
			want(alterQuotas(c, false, invalid), "[42]")
		}
		want(alterQuotas(c, false, quotaEntry("user=a", oneByteRate), quotaEntry("user=a", oneByteRate)), "[42]")
		want(alterQuotas(c, true, quotaEntry("user=a", oneByteRate)), "[0]")
		want(describeQuotas(c, "", false), "")

		want(alterQuotas(c, false, quotaEntry("user=a", oneByteRate), quotaEntry("ip", oneByteRate), quotaEntry("user", oneByteRate),
			quotaEntry("client-id=c user=a", oneByteRate), quotaEntry("client-id", oneByteRate)), "[0 42 0 0 0]")
		for filter, results := range map[string][2]string{ // loose and strict
			"":                   {"client-id, user, user=a, user=a client-id=c", ""},
			"user=a":             {"user=a, user=a client-id=c", "user=a"},
			"user":               {"user", "user"},
			"user=*":             {"user, user=a, user=a client-id=c", "user, user=a"},
			"client-id=* user=a": {"user=a client-id=c", "user=a client-id=c"},
			"client-id=":         {"", ""},
			"ip=*":               {"", ""},
			"ip=* user":          {"error 42", "error 42"},
			"user user=a":        {"error 42", "error 42"},
			"group":              {"error 35", "error 35"},
		} {
			want(filter+": "+describeQuotas(c, filter, false), filter+": "+results[0])
			want(filter+": "+describeQuotas(c, filter, true), filter+": "+results[1])
		}

		remove := quotaOp{Key: oneByteRate.Key, Remove: true}
		want(alterQuotas(c, false, quotaEntry("user=a", quotaOp{Key: "controller_mutation_rate", Value: 0.5}),
			quotaEntry("user", remove), quotaEntry("user=missing", remove)), "[0 0 0]")
		want(audited.Resource+" "+audited.Detail+" "+audited.Result, "ClientQuota:user=missing producer_byte_rate=0 ok")
		want(describeQuotas(c, "user=*", true), "user=a controller_mutation_rate:0.5")
	})
}

// Strimzi sends all of Kafka's keys for a user, and removes those that it does not set.
func TestRemovingUnsetQuotasSucceeds(t *testing.T) {
	node := fakenode.New()
	servertest.Run(t, server.Config{}, node, func(t *testing.T, _ *servertest.Harness, c *kafkatest.Client) {
		var removals []quotaOp
		for _, key := range []string{"consumer_byte_rate", "request_percentage", "controller_mutation_rate", oneConnection.Key, "unknown"} {
			removals = append(removals, quotaOp{Key: key, Remove: true})
		}
		entries := []kmsg.AlterClientQuotasRequestEntry{
			quotaEntry("user", removals...), quotaEntry("ip", removals...), quotaEntry("user=a", append(removals, oneByteRate)...),
			quotaEntry("user=b", quotaOp{Key: "request_percentage", Value: 12.5}), quotaEntry("ip=0:0:0:0:0:0:0:1", oneConnection),
		}
		const wantCodes, wantQuotas = "[0 0 0 0 0]", "user=a, user=b request_percentage:12.5, ip=::1 connection_creation_rate:1"
		validated, codes, quotas := alterQuotas(c, true, entries...), alterQuotas(c, false, entries...), describeQuotas(c, "", false)
		if validated != wantCodes || codes != wantCodes || quotas != wantQuotas {
			t.Errorf("validated %s, altered %s, described %q; want %s and %q", validated, codes, quotas, wantCodes, wantQuotas)
		}
		if got := describeQuotas(c, "ip=0::1", true); got != "ip=::1 connection_creation_rate:1" {
			t.Errorf("another spelling of the address has the quotas %q", got)
		}
	})
}
