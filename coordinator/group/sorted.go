package group

import (
	"iter"
	"slices"
)

// maxChunk limits the elements that an insertion or removal moves.
const maxChunk = 256

// sortedList is a list in the order of its elements' keys that is cheap to change at any place: one request, or the replay
// of its records, may insert a hundred thousand offsets, from the last to the first. Most lists are short and only a
// slice; a long one has further chunks. None of those is empty, and head only if the list is.
type sortedList[T any] struct {
	head []T
	rest *[][]T // nil: none
}

// position is the position of an element, or where it would be: in head (0) or in one of the chunks of rest.
type position struct{ chunk, index int }

func (l *sortedList[T]) chunk(n int) *[]T {
	if n == 0 {
		return &l.head
	}
	return &(*l.rest)[n-1]
}

// search finds the element for which compare gives 0. compare is negative for earlier elements.
func (l *sortedList[T]) search(compare func(*T) int) (p position, found bool) {
	if l.rest != nil { // the last chunk that begins at or before it
		i, equal := slices.BinarySearchFunc(*l.rest, 0, func(c []T, _ int) int { return compare(&c[0]) })
		if p.chunk = i; equal {
			p.chunk++
		}
	}
	list := *l.chunk(p.chunk)
	low, high := 0, len(list)
	for low < high {
		middle := int(uint(low+high) / 2)
		if compare(&list[middle]) < 0 {
			low = middle + 1
		} else {
			high = middle
		}
	}
	p.index = low
	return p, low < len(list) && compare(&list[low]) == 0
}

// at gives the element at a place. It is valid until the list is changed.
func (l *sortedList[T]) at(p position) *T { return &(*l.chunk(p.chunk))[p.index] }

func (l *sortedList[T]) empty() bool { return len(l.head) == 0 }

func (l *sortedList[T]) len() int {
	n := len(l.head)
	if l.rest != nil {
		for _, c := range *l.rest {
			n += len(c)
		}
	}
	return n
}

// clone gives a copy of the elements.
func (l *sortedList[T]) clone() []T {
	if l.rest == nil {
		return slices.Clone(l.head)
	}
	return slices.Concat(append([][]T{l.head}, *l.rest...)...)
}

func (l *sortedList[T]) insert(p position, element T) {
	c := l.chunk(p.chunk)
	if *c = slices.Insert(*c, p.index, element); len(*c) <= maxChunk {
		return
	}
	cut := maxChunk / 2
	if p.index == maxChunk {
		cut = maxChunk // in order, as in replay: chunks get full
	}
	second := slices.Clone((*c)[cut:])
	clear((*c)[cut:])
	*c = (*c)[:cut]
	if l.rest == nil {
		l.rest = &[][]T{}
	}
	*l.rest = slices.Insert(*l.rest, p.chunk, second)
}

func (l *sortedList[T]) remove(p position) {
	c := l.chunk(p.chunk)
	if *c = slices.Delete(*c, p.index, p.index+1); len(*c) > 0 {
		return
	}
	switch {
	case p.chunk > 0:
		*l.rest = slices.Delete(*l.rest, p.chunk-1, p.chunk)
	case l.rest != nil:
		l.head = (*l.rest)[0]
		*l.rest = slices.Delete(*l.rest, 0, 1)
	}
	if l.rest != nil && len(*l.rest) == 0 {
		l.rest = nil
	}
}

// from gives the elements in order, beginning at a place. The list must not change meanwhile.
func (l *sortedList[T]) from(p position) iter.Seq[*T] {
	return func(yield func(*T) bool) {
		chunks := 1
		if l.rest != nil {
			chunks += len(*l.rest)
		}
		for ; p.chunk < chunks; p = (position{p.chunk + 1, 0}) {
			list := *l.chunk(p.chunk)
			for i := p.index; i < len(list); i++ {
				if !yield(&list[i]) {
					return
				}
			}
		}
	}
}

func (l *sortedList[T]) all() iter.Seq[*T] { return l.from(position{}) }
