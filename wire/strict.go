package wire

// kind is the encoding of a field.
type kind uint8

const (
	kindFixed kind = iota // size bytes
	kindString
	kindBytes
	kindStructArray    // of structs
	kindNullableStruct // a struct, or null
	kindStruct         // a struct
	kindStringArray
	kindNumberArray // of size bytes each
)

// field describes a request field in enough detail to skip it and to detect an illegal null.
type field struct {
	kind                   kind
	size                   int
	minVersion, maxVersion int16   // inclusive range of versions that have the field
	nullableFrom           int16   // the first version in which it may be null
	isUnlimited            bool    // a string that may exceed maxString
	fields                 []field // members of a struct or list element
}

const (
	always = neverFlexible // for maxVersion: no upper bound
	never  = neverFlexible // for nullableFrom
)

func num(size int, from int16) field {
	return field{kind: kindFixed, size: size, minVersion: from, maxVersion: always}
}
func str(from, to int16) field {
	return field{kind: kindString, minVersion: from, maxVersion: to, nullableFrom: never}
}
func nullStr(from int16) field {
	return field{kind: kindString, minVersion: from, maxVersion: always, nullableFrom: from}
}

// configValue is the value of a configuration. Unlike Kafka: it may be long, because it carries the sidecars' commands.
func configValue() field {
	f := nullStr(0)
	f.isUnlimited = true
	return f
}
func bytesField() field { return field{kind: kindBytes, maxVersion: always, nullableFrom: never} }
func strs(from int16) field {
	return field{kind: kindStringArray, minVersion: from, maxVersion: always, nullableFrom: never}
}
func structs(of ...field) field {
	return field{kind: kindStructArray, maxVersion: always, nullableFrom: never, fields: of}
}
func nullStruct(of ...field) field {
	return field{kind: kindNullableStruct, maxVersion: always, fields: of}
}
func oneStruct(of ...field) field      { return field{kind: kindStruct, maxVersion: always, fields: of} }
func (f field) until(to int16) field   { f.maxVersion = to; return f }
func (f field) since(from int16) field { f.minVersion = from; return f }
func (f field) nullFrom(v int16) field { f.nullableFrom = v; return f }

// groupRequests holds the schemas of the requests that go to the coordinator. A test compares them with the message
// definitions in the kafka-clients jar.
var groupRequests = map[int16][]field{
	8: { // OffsetCommit
		str(0, always), num(4, 1), str(1, always), nullStr(7), num(8, 2).until(4),
		structs(str(0, 9), num(16, 10), structs(num(4, 0), num(8, 0), num(8, 1).until(1), num(4, 6), nullStr(0))),
	},
	9: { // OffsetFetch
		str(0, 7), structs(str(0, 7), int32s()).until(7).nullFrom(2),
		structs(str(8, always), nullStr(9), num(4, 9), structs(str(8, 9), num(16, 10), int32s()).nullFrom(8)).since(8),
		num(1, 7),
	},
	10: {str(0, 3), num(1, 1), strs(4)}, // FindCoordinator
	11: { // JoinGroup
		str(0, always), num(4, 0), num(4, 1), str(0, always), nullStr(5), str(0, always),
		structs(str(0, always), bytesField()), nullStr(8),
	},
	12: {str(0, always), num(4, 0), str(0, always), nullStr(3)},                               // Heartbeat
	13: {str(0, always), str(0, 2), structs(str(3, always), nullStr(3), nullStr(5)).since(3)}, // LeaveGroup
	14: { // SyncGroup
		str(0, always), num(4, 0), str(0, always), nullStr(3), nullStr(5), nullStr(5),
		structs(str(0, always), bytesField()),
	},
	15: {strs(0), num(1, 3)}, // DescribeGroups
	16: {strs(4), strs(5)},   // ListGroups
	28: { // TxnOffsetCommit
		str(0, always), str(0, always), num(8, 0), num(2, 0), num(4, 3), str(3, always), nullStr(3),
		structs(str(0, 5), num(16, 6), structs(num(4, 0), num(8, 0), num(4, 2), nullStr(0))),
	},
	42: {strs(0)},                                                     // DeleteGroups
	47: {str(0, always), structs(str(0, always), structs(num(4, 0)))}, // OffsetDelete
	68: { // ConsumerGroupHeartbeat
		str(0, always), str(0, always), num(4, 0), nullStr(0), nullStr(0), num(4, 0), strs(0).nullFrom(0), nullStr(1),
		nullStr(0), structs(num(16, 0), int32s()).nullFrom(0),
	},
	69: {strs(0), num(1, 0)},                                                         // ConsumerGroupDescribe
	76: {str(0, always), str(0, always), num(4, 0), nullStr(0), strs(0).nullFrom(0)}, // ShareGroupHeartbeat
	77: {strs(0), num(1, 0)},                                                         // ShareGroupDescribe
	88: { // StreamsGroupHeartbeat
		str(0, always), str(0, always), num(4, 0), num(4, 0), nullStr(0), nullStr(0), num(4, 0),
		nullStruct(num(4, 0), structs(str(0, always), strs(0), strs(0), streamsTopics, strs(0), streamsTopics,
			structs(int16s(), int16s(), int16s()))),
		streamsTasks, streamsTasks, streamsTasks, nullStr(0), nullStruct(str(0, always), num(2, 0)),
		structs(str(0, always), str(0, always)).nullFrom(0), streamsOffsets, streamsOffsets, num(1, 0),
	},
	89: {strs(0), num(1, 0), num(1, 1)},                                          // StreamsGroupDescribe
	90: {structs(str(0, always), structs(str(0, always), int32s()).nullFrom(0))}, // DescribeShareGroupOffsets
	91: {str(0, always), structs(str(0, always), structs(num(4, 0), num(8, 0)))}, // AlterShareGroupOffsets
	92: {str(0, always), structs(str(0, always))},                                // DeleteShareGroupOffsets
	93: { // StreamsGroupTopologyDescriptionUpdate
		str(0, always), str(0, always), num(4, 0),
		oneStruct(structs(str(0, always), structs(streamsNode...)), structs(oneStruct(streamsNode...), oneStruct(streamsNode...))),
	},
}

// Shared parts of the streams group schemas.
var (
	streamsTopics  = structs(str(0, always), num(4, 0), num(2, 0), structs(str(0, always), str(0, always)))
	streamsTasks   = structs(str(0, always), int32s()).nullFrom(0)
	streamsOffsets = structs(str(0, always), num(4, 0), num(8, 0)).nullFrom(0)
	streamsNode    = []field{str(0, always), num(1, 0), strs(0), nullStr(0), strs(0), strs(0)}
)

// otherRequests holds the schemas of the other requests that the proxy decodes in order to respond, route, reject or
// read a timeout. See decodeLimit for their size limits.
var otherRequests = map[int16][]field{
	1: { // Fetch
		num(4, 0).until(14), num(4, 0), num(4, 0), num(4, 3), num(1, 4), num(4, 7), num(4, 7),
		structs(str(0, 12), num(16, 13), structs(num(4, 0), num(4, 9), num(8, 0), num(4, 12), num(8, 5), num(4, 0))),
		structs(str(7, 12), num(16, 13), int32s()).since(7), str(11, always),
	},
	2: { // ListOffsets
		num(4, 0), num(1, 2), structs(str(0, always), structs(num(4, 0), num(4, 4), num(8, 0), num(4, 0).until(0))),
		num(4, 10),
	},
	3:  {structs(num(16, 10), str(0, always).nullFrom(10)).nullFrom(1), num(1, 4), num(1, 8).until(10), num(1, 8)}, // Metadata
	18: {str(3, always), str(3, always), nullStr(5), num(4, 5)},                                                    // ApiVersions
	19: { // CreateTopics
		structs(str(0, always), num(4, 0), num(2, 0), structs(num(4, 0), int32s()), structs(str(0, always), nullStr(0))),
		num(4, 0), num(1, 1),
	},
	20: {structs(nullStr(6), num(16, 6)).since(6), strs(0).until(5), num(4, 0)},        // DeleteTopics
	21: {structs(str(0, always), structs(num(4, 0), num(8, 0))), num(4, 0)},            // DeleteRecords
	22: {nullStr(0), num(4, 0), num(8, 3), num(2, 3), num(1, 6), num(1, 6)},            // InitProducerId
	23: {num(4, 3), structs(str(0, always), structs(num(4, 0), num(4, 2), num(4, 0)))}, // OffsetForLeaderEpoch
	24: { // AddPartitionsToTxn
		str(0, 3), num(8, 0).until(3), num(2, 0).until(3), structs(str(0, always), int32s()).until(3),
		structs(str(0, always), num(8, 0), num(2, 0), num(1, 0), structs(str(0, always), int32s())).since(4),
	},
	25: {str(0, always), num(8, 0), num(2, 0), str(0, always)},                                                        // AddOffsetsToTxn
	26: {str(0, always), num(8, 0), num(2, 0), num(1, 0)},                                                             // EndTxn
	32: {structs(num(1, 0), str(0, always), strs(0).nullFrom(0)), num(1, 1), num(1, 3)},                               // DescribeConfigs
	33: {structs(num(1, 0), str(0, always), structs(str(0, always), nullStr(0))), num(1, 0)},                          // AlterConfigs
	34: {structs(str(0, always), structs(str(0, always), int32s()))},                                                  // AlterReplicaLogDirs
	35: {structs(str(0, always), int32s()).nullFrom(0)},                                                               // DescribeLogDirs
	37: {structs(str(0, always), num(4, 0), structs(int32s()).nullFrom(0)), num(4, 0), num(1, 0)},                     // CreatePartitions
	43: {num(1, 1), structs(str(0, always), int32s()).nullFrom(0), num(4, 0)},                                         // ElectLeaders
	44: {structs(num(1, 0), str(0, always), structs(str(0, always), num(1, 0), configValue())), num(1, 0)},            // IncrementalAlterConfigs
	45: {num(4, 0), num(1, 1), structs(str(0, always), structs(num(4, 0), int32s().nullFrom(0)))},                     // AlterPartitionReassignments
	46: {num(4, 0), structs(str(0, always), int32s()).nullFrom(0)},                                                    // ListPartitionReassignments
	57: {num(4, 0), structs(str(0, always), num(2, 0), num(1, 0).until(0), num(1, 1)), num(1, 1)},                     // UpdateFeatures
	60: {num(1, 0), num(1, 1), num(1, 2)},                                                                             // DescribeCluster
	61: {structs(str(0, always), int32s())},                                                                           // DescribeProducers
	75: {structs(str(0, always)), num(4, 0), nullStruct(str(0, always), num(4, 0))},                                   // DescribeTopicPartitions
	80: {nullStr(0), num(4, 0), num(4, 0), num(16, 0), structs(str(0, always), str(0, always), num(2, 0)), num(1, 1)}, // AddRaftVoter
}

// taggedStructs holds, by API key, the tags that kmsg decodes as structs with tags of their own.
var taggedStructs = map[int16]map[uint32][]field{
	1: {1: {num(4, 0), num(8, 0)}}, // ReplicaState
}

func int32s() field {
	return field{kind: kindNumberArray, size: 4, maxVersion: always, nullableFrom: never}
}
func int16s() field {
	return field{kind: kindNumberArray, size: 2, maxVersion: always, nullableFrom: never}
}

// checkStruct skips a struct's fields and tags, and fails where Kafka's parser would.
func (r *reader) checkStruct(fields []field, version int16) {
	for i := range fields {
		f := &fields[i]
		if version < f.minVersion || version > f.maxVersion {
			continue
		}
		nullable := version >= f.nullableFrom
		switch f.kind {
		case kindFixed:
			r.skip(f.size)
		case kindString:
			if f.isUnlimited && r.flexible {
				r.skipBytes(nullable) // the same encoding
			} else {
				r.skipString(nullable)
			}
		case kindBytes:
			r.skipBytes(nullable)
		case kindNumberArray:
			r.skip(r.arrayLen(nullable) * f.size)
		case kindStringArray:
			for n := r.countElements(r.arrayLen(nullable)); n > 0 && r.err == nil; n-- {
				r.skipString(false)
			}
		case kindStructArray:
			for n := r.countElements(r.arrayLen(nullable)); n > 0 && r.err == nil; n-- {
				r.checkStruct(f.fields, version)
			}
		case kindNullableStruct:
			switch present := r.int8(); {
			case present >= 0:
				r.checkStruct(f.fields, version)
			case present < -1: // Kafka reads this as null, kmsg as a struct; no client sends it
				r.fail(ErrMalformed)
			}
		case kindStruct:
			r.checkStruct(f.fields, version)
		}
	}
	r.skipTags()
}
