package render

import (
	"bufio"
	"fmt"
)

// WriteLine is WriteJSON for the form of a recordjson.Line.
func (w *Whole) WriteLine(out *bufio.Writer, topic string) {
	fmt.Fprintf(out, `{"topic":%q,"partition":%d,"offset":%d,"tstype":%q,"ts":%d`,
		topic, w.Partition, w.Offset, w.timestampType, w.Source.Timestamp)

	// A record without headers has no such field, so the brackets wait for the first header.
	before, after := `,"headers":[`, ""
	for name, value := range w.Source.Headers() {
		writeBytes(out, before, name)
		writeBytes(out, ",", value)
		before, after = ",", "]"
	}

	writeBytes(out, after+`,"key":`, w.Source.Key)
	writeBytes(out, `,"payload":`, w.Source.Value)
	w.decodedKey.writeInLine(out, "decoded_key")
	w.decodedValue.writeInLine(out, "decoded_value")
	out.WriteString("}\n")
}

// writeInLine writes a field in the form of a recordjson.Decoded, unless d is nil.
func (d *Decoded) writeInLine(out *bufio.Writer, name string) {
	if d == nil {
		return
	}
	d.writeSchema(out, name)
	if d.Error != nil {
		writeBytes(out, `,"error":`, []byte(*d.Error))
	} else {
		fmt.Fprintf(out, `,"format":%q,"json":`, *d.Format)
		WriteEscaped(out, d.JSON)
	}
	out.WriteString("}")
}
