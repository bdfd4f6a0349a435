package rangefile

// Span is a [Range] in the JSON output of a command.
type Span struct {
	Topic     string `json:"topic"`     // The topic's name.
	Partition int32  `json:"partition"` // The partition's number.
	Start     int64  `json:"start"`     // The first offset.
	Stop      int64  `json:"stop"`      // The offset after the last one.
}

// ForOutput returns the ranges that are not empty.
func (rs Ranges) ForOutput() (spans []Span) {
	for _, r := range rs {
		if r.Count() > 0 {
			spans = append(spans, Span{r.Topic, r.Partition, r.Start, r.Stop})
		}
	}
	return spans
}
