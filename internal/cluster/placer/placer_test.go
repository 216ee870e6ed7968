package placer

import (
	"fmt"
	"slices"
	"testing"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/replication/partition"
)

func TestSmallTopicOpensBeforeALargeOneIsDone(t *testing.T) {
	p := New(1, metadata.FirstIncarnation, NewLimit(metadata.PartitionsMax), NewMembers(0))
	for i, partitions := range []int{metadata.PartitionsPerTopicMax, 2} {
		p.Add(&metadata.Topic{
			Name: fmt.Sprint(partitions), ID: [16]byte{byte(i)},
			Partitions: slices.Repeat([]metadata.Partition{{Replicas: []int32{1}}}, partitions),
		}, &partition.Settings{})
	}
	var got []string
	for range 6 {
		j, _ := p.next()
		got = append(got, fmt.Sprintf("%s/%d", j.Topic().Name, j.Index()))
	}
	if want := []string{"10000/0", "2/0", "10000/1", "2/1", "10000/2", "10000/3"}; !slices.Equal(got, want) {
		t.Errorf("jobs = %v, want %v", got, want)
	}
}
