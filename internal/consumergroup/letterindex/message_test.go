package letterindex

import (
	"bytes"
	"reflect"
	"testing"

	"github.com/oncemq/oncemq/internal/cluster/leadercall"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/letterlog"
)

func FuzzMessage(f *testing.F) {
	ids := []letterlog.ID{{1}, {2}}
	events := []letterlog.Event{{Offset: 4, State: letterlog.Open, ID: ids[0], Hold: ids[1]}}
	states := adminapi.LetterStates{Index: adminapi.IndexReady, States: []letterlog.State{letterlog.Retried}, Letters: ids}
	for _, m := range []leadercall.Message[request, reply]{
		{Request: request{op: opScan, group: "w", log: letterlog.Retries, from: 7, confirm: true}},
		{Request: request{op: opLookUp, group: "w", letters: ids, holds: ids[:1]}},
		{IsReply: true, Reply: reply{page: letterlog.Page{Start: 1, Next: 5, End: 9, History: letterlog.History{Term: 3}, Events: events}}},
		{IsReply: true, Reply: reply{LetterStates: states, open: 6}},
	} {
		encoded := protocol.Append(nil, m)
		if decoded, err := protocol.Decode(encoded); err != nil || !reflect.DeepEqual(decoded, m) {
			f.Errorf("decoded %+v with error %v, want %+v", decoded, err, m)
		}
		f.Add(encoded)
	}

	f.Fuzz(func(t *testing.T, b []byte) {
		if m, err := protocol.Decode(b); err == nil && m.Err == nil && !bytes.Equal(protocol.Append(nil, m), b) {
			t.Errorf("%x decodes to %+v, which has another encoding", b, m)
		}
	})
}
