// Package adminapi defines the operations of OnceMQ's own API on the Kafka port (wire.KeyAdmin),
// for which Kafka has no request. The server and the command line share these definitions.
//
// To add an operation, declare it here with its argument and result types, and add it to the table
// in server/admin/adminapi.go. The command line calls it through adminclient.Call.
//
// Invariants:
//
//  1. A node rejects arguments with a field that it does not know, because ignoring one, such as
//     dry_run, could change what an operation does. So a new argument is omitted while it is zero.
//  2. A client ignores the fields of a result that it does not know.
//  3. The arguments fit in a frame of 64 KiB, and a result has at most ResultBytesMax bytes.
package adminapi

import (
	"bytes"
	"encoding"
	"encoding/json"
	"fmt"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/wire"
)

// SoftwareName is the client software name (KIP-511) to which ApiVersions advertises the API. Other
// clients never see a key that Kafka does not have.
const SoftwareName = "oncemq"

// ResultBytesMax limits an encoded result.
const ResultBytesMax = 16 << 20

// Operation is the name of an operation, typed with its arguments and its result. Both are sent as
// JSON, except a result with the methods MarshalBinary and UnmarshalBinary.
type Operation[Arguments, Result any] string

// Request returns the request for the operation, on which the node spends at most timeout.
func (o Operation[Arguments, Result]) Request(arguments Arguments, timeout time.Duration) (*wire.AdminRequest, error) {
	encoded, err := json.Marshal(arguments)
	return &wire.AdminRequest{Operation: string(o), TimeoutMillis: int32(timeout.Milliseconds()), Arguments: encoded}, err
}

// DecodeArguments decodes wire.AdminRequest.Arguments.
func (o Operation[Arguments, Result]) DecodeArguments(encoded []byte) (arguments Arguments, err error) {
	decoder := json.NewDecoder(bytes.NewReader(encoded))
	decoder.DisallowUnknownFields()
	if err := decoder.Decode(&arguments); err != nil {
		return arguments, fmt.Errorf("invalid arguments of operation %s: %w", o, err)
	}
	return arguments, nil
}

// EncodeResult returns wire.AdminResponse.Result. It fails above ResultBytesMax.
func (o Operation[Arguments, Result]) EncodeResult(result Result) (encoded []byte, err error) {
	if binary, ok := any(&result).(encoding.BinaryMarshaler); ok {
		encoded, err = binary.MarshalBinary()
	} else {
		encoded, err = json.Marshal(result)
	}
	if len(encoded) > ResultBytesMax {
		return nil, fmt.Errorf("result of operation %s has %d bytes, above the limit of %d", o, len(encoded), ResultBytesMax)
	}
	return encoded, err
}

// DecodeResult decodes wire.AdminResponse.Result.
func (o Operation[Arguments, Result]) DecodeResult(encoded []byte) (result Result, err error) {
	if binary, ok := any(&result).(encoding.BinaryUnmarshaler); ok {
		err = binary.UnmarshalBinary(encoded)
	} else {
		err = json.Unmarshal(encoded, &result)
	}
	if err != nil {
		return result, fmt.Errorf("invalid result of operation %s: %w", o, err)
	}
	return result, nil
}
