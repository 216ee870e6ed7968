package main

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

const (
	// copyVersion is the first version of Produce that names a topic by its ID.
	copyVersion = 13
	// fillerValue is the value of a filler's control record, which kafka-go shows.
	fillerValue = "\x00\x00\x00\x00\x00\x00"
)

// shape describes a batch of a mirror.
type shape struct {
	codec   string
	offsets batch.Offset // how many the batch covers
	deltas  []int32      // of its records; a filler has none
	padding int          // bytes that are added to each value
}

func filler(offsets batch.Offset) shape { return shape{offsets: offsets} }

// extended returns a batch whose two records are followed by a gap. With two records, it is larger
// than smallFetchBytes in every codec.
func extended(codec string, offsets batch.Offset) shape {
	return shape{codec: codec, offsets: offsets, deltas: []int32{0, 1}}
}

// encode returns the batch with these record values, as the copier would send it.
func (s shape) encode(base batch.Offset, values []string) ([]byte, error) {
	last := base + s.offsets - 1
	if s.deltas == nil {
		return batch.NewFiller(base, last), nil
	}

	var plain []byte
	for i, delta := range s.deltas {
		plain = record.Append(plain, delta, nil, []byte(values[i]))
	}

	codec := slices.Index(codecs, s.codec)
	compressor, err := record.NewCompressor(record.Encoding{Codec: codec, Level: 1})
	if err != nil {
		return nil, err
	}
	b := make([]byte, batch.HeaderSize+record.CompressedBytesMax(len(plain)))
	size, err := compressor.Compress(b[batch.HeaderSize:], plain)
	if err != nil {
		return nil, err
	}
	b = b[:batch.HeaderSize+size]

	batch.PutHeader(b, int32(len(s.deltas)), time.Now().UnixMilli())
	batch.SetCodec(b, int8(codec))
	batch.SetOffsetAndTerm(b, base, 0)
	batch.MakeMirrored(b, last)
	return b, nil
}

// mirrorLog writes a mirror with one partition as the copier does, and knows what consumers must get.
type mirrorLog struct {
	copier *rawclient.Client
	topic  rawclient.Topic
	// showsFillers is set for a client that returns control records.
	showsFillers bool

	end     batch.Offset
	records []mirrorRecord
	// probes are the offsets at the edges and in the middle of each gap.
	probes []batch.Offset
}

type mirrorRecord struct {
	offset batch.Offset
	value  string
}

func createMirror(copier *rawclient.Client, name string) (*mirrorLog, error) {
	source := adminapi.MirrorSource{Cluster: "source", Topic: [16]byte{1}}
	req, err := adminapi.CreateMirror.Request(adminapi.NewMirror{Topic: name, Partitions: 1, Source: source}, readyTimeout)
	if err != nil {
		return nil, err
	}

	if err := administer(copier, req); err != nil {
		return nil, fmt.Errorf("create mirror %s: %w", name, err)
	}

	metadata, err := copier.Metadata(name)
	if err != nil {
		return nil, err
	}
	return &mirrorLog{copier: copier, topic: rawclient.Topic{Name: name, ID: metadata.Topics[0].TopicID}}, nil
}

func administer(conn *rawclient.Client, req kmsg.Request) error {
	resp, err := rawclient.Roundtrip[*wire.AdminResponse](conn, req)
	if err == nil && resp.ErrorCode != 0 {
		return errors.New(resp.ErrorMessage)
	}
	return err
}

// plan adds batches to what consumers must get, and returns them for write.
func (l *mirrorLog) plan(shapes []shape) (batches [][]byte, err error) {
	for _, s := range shapes {
		base := l.end
		l.end += s.offsets
		l.probes = append(l.probes, base, base+s.offsets/2, l.end-1)

		var values []string
		for _, delta := range s.deltas {
			value := keyedValue('m', len(l.records)) + strings.Repeat(".", s.padding)
			r := mirrorRecord{offset: base + batch.Offset(delta), value: value}
			values = append(values, r.value)
			l.records = append(l.records, r)
			l.probes = append(l.probes, r.offset, min(r.offset+1, l.end-1))
		}
		if s.deltas == nil {
			l.probes = append(l.probes, min(base+1, l.end-1))
			if l.showsFillers {
				l.records = append(l.records, mirrorRecord{offset: base, value: fillerValue})
			}
		}

		b, err := s.encode(base, values)
		if err != nil {
			return nil, err
		}
		batches = append(batches, b)
	}

	slices.Sort(l.probes)
	l.probes = slices.Compact(l.probes)
	return batches, nil
}

func (l *mirrorLog) write(batches [][]byte) error {
	for _, b := range batches {
		result, err := l.copier.Produce(copyVersion, l.topic, 0, b)
		if err == nil && result.Code != 0 {
			err = &rawclient.CodeError{Call: "Produce", Code: result.Code, Text: result.Text}
		}
		if err != nil {
			return fmt.Errorf("write to mirror %s: %w", l.topic.Name, err)
		}
	}
	return nil
}

// setState seals or promotes the mirror.
func (l *mirrorLog) setState(state adminapi.MirrorState) error {
	req, err := adminapi.SetMirrorState.Request(adminapi.MirrorChange{Topics: [][16]byte{l.topic.ID}, State: state}, readyTimeout)
	if err == nil {
		err = administer(l.copier, req)
	}
	if err != nil {
		return fmt.Errorf("make mirror %s %s: %w", l.topic.Name, state, err)
	}
	return nil
}

// from returns OFFSET VALUE of the records at and after an offset.
func (l *mirrorLog) from(first batch.Offset) (lines []string) {
	for _, r := range l.records {
		if r.offset >= first {
			lines = append(lines, fmt.Sprint(r.offset, " ", r.value))
		}
	}
	return lines
}
