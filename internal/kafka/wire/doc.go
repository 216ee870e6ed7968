// Package wire decodes Kafka request frames and encodes response frames, with size limits.
//
// A frame is a 4-byte length, a request header, and a body whose layout depends on the API key and
// version. kmsg encodes and decodes most bodies; this package adds the framing:
//
//	socket → ParsePrefix → CheckFrame → ParseHeader → ParseProduce, or Measure and Decode (kmsg)
//	       ← EndResponse ← ProduceEncoder, FetchEncoder, AppendRejection, or kmsg ← BeginResponse
//
// Measure follows the API's layout (apis.go) to learn what decoding will cost, so that the limits
// apply to the number of topics, partitions or groups, whatever the length of their names.
//
// Produce requests are parsed in place, because kmsg turns two bytes on the wire into a 64-byte
// struct and a Produce frame may be 100 MiB. Produce and Fetch responses have their own encoders,
// so that a Produce response allocates nothing and fetched records are read from the segment
// straight into the response.
//
// Invariants:
//
//  1. A length or count from the network is checked against the bytes present before it causes an
//     allocation.
//  2. ParseProduce and its cursor do not allocate; the slices they return alias the frame.
//  3. Decoding a body that Measure accepts allocates at most the measured size, which is at most
//     64 MiB.
//  4. If ParseProduce accepts a body, its cursor yields exactly the topics and partitions it
//     counted.
//
// The package is stateless and uses no clock or socket.
package wire
