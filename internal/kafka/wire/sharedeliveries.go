package wire

import "github.com/twmb/franz-go/pkg/kmsg"

// deliveriesTag is a OnceMQ tagged field that carries a share.Deliveries, from cluster version 6. Other
// brokers ignore it.
//
// In a group of a DescribeShareGroupOffsets request it is empty, and asks for the deliveries. Each
// partition of the response then has the field or an error, which is COORDINATOR_LOAD_IN_PROGRESS if the
// response is full. In a partition of an AlterShareGroupOffsets request, only the copier of mirrors may
// send it.
const deliveriesTag = 20331

// DeliveriesTagBytes is the most that the tagged field adds to the size of its deliveries.
const DeliveriesTagBytes = 8

// SetDeliveries adds deliveries to the tagged fields of a request or a response.
func SetDeliveries(tags *kmsg.Tags, deliveries string) { tags.Set(deliveriesTag, []byte(deliveries)) }

// DeliveriesOf returns a copy of the deliveries in tagged fields, or false if those lack the field.
func DeliveriesOf(tags *kmsg.Tags) (string, bool) {
	b, found := findTag(tags, deliveriesTag)
	return string(b), found
}
