package store

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
	"os"
)

// A journal file is a header followed by consecutive raft log entries. It ends at the first invalid entry. Files are
// reused without being cleared, so each entry's checksum is salted with the generation, which invalidates older
// entries.
const (
	journalMagic            = "osjourn1"
	journalHeaderBytes      = 28
	journalEntryHeaderBytes = 12 // value length and index
	journalEntryOverhead    = journalEntryHeaderBytes + 4
)

// journalFile is a journal file and the positions of its entries.
type journalFile struct {
	file       *os.File
	generation uint64
	salt       uint32   // seeds the entry checksums
	firstIndex uint64   // index of the first entry
	entryEnds  []uint32 // end offset of each entry; empty if the file is free
}

// nextIndex returns the index after the last entry.
func (f *journalFile) nextIndex() uint64 { return f.firstIndex + uint64(len(f.entryEnds)) }

// endOffset returns the file offset after the last entry.
func (f *journalFile) endOffset() int64 {
	if len(f.entryEnds) == 0 {
		return journalHeaderBytes
	}
	return int64(f.entryEnds[len(f.entryEnds)-1])
}

// offsetOf returns the file offset of the entry at index.
func (f *journalFile) offsetOf(index uint64) int64 {
	if index == f.firstIndex {
		return journalHeaderBytes
	}
	return int64(f.entryEnds[index-f.firstIndex-1])
}

// valueBytesBefore returns the total size of the values of the entries before index.
func (f *journalFile) valueBytesBefore(index uint64) int64 {
	return f.offsetOf(index) - journalHeaderBytes - int64(index-f.firstIndex)*journalEntryOverhead
}

// read returns the encoded entries starting at index: at least one, and otherwise at most size bytes and
// MaxEntryRecords entries, so that they fit one transaction.
func (f *journalFile) read(index uint64, size int64) ([][]byte, error) {
	from, to := f.offsetOf(index), index+1
	for to < f.nextIndex() && to-index < MaxEntryRecords && f.offsetOf(to+1)-from <= size {
		to++
	}
	b := make([]byte, f.offsetOf(to)-from)
	if _, err := f.file.ReadAt(b, from); err != nil {
		return nil, err
	}
	values := make([][]byte, 0, to-index)
	for at := int64(0); index < to; index++ {
		next := f.offsetOf(index+1) - from
		values = append(values, b[at+journalEntryHeaderBytes:next-4:next-4])
		at = next
	}
	return values, nil
}

// setGeneration sets the generation and the checksum salt. A higher generation holds later entries.
func (f *journalFile) setGeneration(id, generation uint64) {
	f.generation = generation
	f.salt = crc32.Checksum(f.header(id)[:journalHeaderBytes-4], castagnoli)
}

func (f *journalFile) header(id uint64) []byte {
	b := append(make([]byte, 0, journalHeaderBytes), journalMagic...)
	b = binary.BigEndian.AppendUint64(b, id)
	b = binary.BigEndian.AppendUint64(b, f.generation)
	return binary.BigEndian.AppendUint32(b, crc32.Checksum(b, castagnoli))
}

// appendEntry appends the length, index, value and checksum of an entry to b.
func (f *journalFile) appendEntry(b []byte, index uint64, value []byte) []byte {
	from := len(b)
	b = binary.BigEndian.AppendUint32(b, uint32(len(value)))
	b = binary.BigEndian.AppendUint64(b, index)
	b = append(b, value...)
	return binary.BigEndian.AppendUint32(b, crc32.Update(f.salt, castagnoli, b[from:]))
}

// scanJournal finds the valid entries in the contents of a journal file, which may end in a torn write. The result is
// empty if the file belongs to a journal with another ID.
func scanJournal(b []byte, id uint64) *journalFile {
	f := &journalFile{}
	if len(b) < journalHeaderBytes {
		return f
	}
	f.setGeneration(id, binary.BigEndian.Uint64(b[16:]))
	if string(b[:journalHeaderBytes]) != string(f.header(id)) {
		return f
	}

	for at := journalHeaderBytes; ; {
		index, n := f.parseEntry(b[at:])
		if n == 0 {
			break
		}
		if len(f.entryEnds) == 0 {
			f.firstIndex = index
		} else if index != f.nextIndex() {
			break
		}
		at += n
		f.entryEnds = append(f.entryEnds, uint32(at))
	}
	return f
}

// parseEntry returns the index and the size of the entry at the start of b. n is 0 if there is no valid entry.
func (f *journalFile) parseEntry(b []byte) (index uint64, n int) {
	if len(b) < journalEntryOverhead {
		return 0, 0
	}
	size := uint64(binary.BigEndian.Uint32(b)) + journalEntryOverhead
	if size > uint64(len(b)) || binary.BigEndian.Uint32(b[size-4:]) != crc32.Update(f.salt, castagnoli, b[:size-4]) {
		return 0, 0
	}
	return binary.BigEndian.Uint64(b[4:]), int(size)
}

// createJournalFile creates a file and fills it with zeros, so that later syncs have no metadata to write.
func createJournalFile(path string, size int) (*os.File, error) {
	file, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return nil, err
	}
	zeroes := make([]byte, 64<<10)
	for at := 0; at < size && err == nil; at += len(zeroes) {
		_, err = file.WriteAt(zeroes, int64(at))
	}
	if err = errors.Join(err, file.Sync()); err != nil {
		return nil, errors.Join(err, file.Close(), os.Remove(path))
	}
	return file, nil
}
