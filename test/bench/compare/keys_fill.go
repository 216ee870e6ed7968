//go:build linux

package main

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/testutil/rawtest"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

const (
	// The fill has fillInFlight batches of fillBatchKeys in flight.
	fillBatchKeys, fillInFlight = 4096, 4
	// sampleKeys of the filled keys are sent again after a restart.
	sampleKeys = 1000
)

// tinyBatch returns a batch of count records without key and value, whose idempotency keys are the
// numbers first, first + step and so on. It takes far less CPU time than a client's.
func tinyBatch(first, step, count int) []byte {
	raw := rawclient.Plain(nil).Bytes()
	var b kmsg.RecordBatch
	if err := b.ReadFrom(raw); err != nil {
		panic(err)
	}
	b.NumRecords, b.LastOffsetDelta, b.Records = int32(count), int32(count-1), make([]byte, 0, 40*count)
	b.FirstTimestamp = time.Now().UnixMilli()
	b.MaxTimestamp = b.FirstTimestamp
	// After the offset delta: null key, null value, one header with a value of 8 bytes.
	middle := append(append([]byte{1, 1, 2, 2 * byte(len(keyHeader))}, keyHeader...), 2*8)
	var record []byte
	for i := range count {
		record = binary.AppendVarint(append(record[:0], 0, 0), int64(i))
		record = binary.BigEndian.AppendUint64(append(record, middle...), uint64(first+i*step))
		b.Records = append(binary.AppendVarint(b.Records, int64(len(record))), record...)
	}
	raw = b.AppendTo(nil)
	binary.BigEndian.PutUint32(raw[rawclient.FieldBatchLength:], uint32(len(raw)-rawclient.FieldLeaderEpoch))
	rawclient.Seal(raw)
	return raw
}

// fill stores the keys from 0 to below keys, and returns how many batches it had to send again.
func (n *keyedNode) fill(ctx context.Context, keys int) (retries int, err error) {
	if retries, err = sendKeys(ctx, n.endpoint(), n.keyed, 0, keys); err != nil {
		return retries, err
	}
	m, err := n.Node(0).Metrics(ctx)
	if held, _ := m.Sum("oncemq_dedup_keys"); err == nil && held != float64(keys) {
		err = fmt.Errorf("the broker holds %.0f of %d keys", held, keys)
	}
	return retries, err
}

// sendKeys sends the keys from first to below end to the first node, which must lead the topic. It
// returns how many batches it had to send again.
func sendKeys(ctx context.Context, e endpoint, topic rawclient.Topic, first, end int) (retries int, err error) {
	conn, err := e.dial()
	if err != nil {
		return 0, err
	}
	defer conn.Close()
	var inFlight [][]byte
	send := func(batch []byte) error {
		inFlight = append(inFlight, batch)
		return conn.Send(rawclient.ProduceRequest(rawclient.ProduceVersion, topic, 0, batch))
	}
	progress := time.Now()
	for next := first; (next < end || len(inFlight) > 0) && err == nil; {
		if next < end && len(inFlight) < fillInFlight {
			err = send(tinyBatch(next, 1, min(fillBatchKeys, end-next)))
			next += fillBatchKeys
			continue
		}
		var result rawclient.ProduceResult
		if result, err = rawtest.ReceiveProduce(conn); err != nil || ctx.Err() != nil {
			return retries, cmp.Or(err, ctx.Err())
		}
		batch := inFlight[0]
		switch inFlight = inFlight[1:]; {
		case result.Code == 0:
			progress = time.Now()
		case retriable(result) && time.Since(progress) < awaitTimeout:
			retries++
			err = errors.Join(pause(ctx, pollInterval), send(batch))
		default:
			err = &rawclient.CodeError{Call: "produce", Code: result.Code, Text: result.Text}
		}
	}
	return retries, err
}

func retriable(r rawclient.ProduceResult) bool { return kerr.IsRetriable(kerr.ErrorForCode(r.Code)) }

// resendSample sends keys from all over the filled ones until the broker acknowledges them, and checks
// that it has stored none.
func (n *keyedNode) resendSample(ctx context.Context, keys int) error {
	conn, err := n.endpoint().dial()
	if err != nil {
		return err
	}
	defer conn.Close()
	count := min(sampleKeys, keys)
	step := keys / count
	var result rawclient.ProduceResult
	err = await(ctx, "an acknowledgment", time.Millisecond, func() (_ bool, err error) {
		result, err = conn.Produce(rawclient.ProduceVersion, n.keyed, 0, tinyBatch(keys-1, -step, count))
		return !retriable(result), err
	})
	if err != nil || result.Code != 0 {
		return cmp.Or[error](err, &rawclient.CodeError{Call: "produce", Code: result.Code, Text: result.Text})
	}
	// A batch with a new record would get the offset of the log end.
	if int(result.Base) >= keys {
		return fmt.Errorf("a resent key was stored again at offset %d", result.Base)
	}
	return nil
}
