package datadir

import (
	"slices"
	"testing"
)

func FuzzPeersFile(f *testing.F) {
	f.Add(`{"peers":[{"id":2,"address":"node2:9192","admitted":3,"sequence":40,"process":5}],"restored":true}`)
	f.Fuzz(func(t *testing.T, line string) {
		var r, again PeersRecord
		if decodeChecked([]byte(line+"\n"+checksumLine([]byte(line+"\n"))), &r) != nil {
			return
		}
		content, err := encodeChecked(r)
		decodeErr := decodeChecked(content, &again)
		if err != nil || decodeErr != nil || !slices.Equal(again.ForTransport(), r.ForTransport()) || again.Restored != r.Restored {
			t.Errorf("%+v became %+v: %v, %v", r, again, err, decodeErr)
		}
	})
}
