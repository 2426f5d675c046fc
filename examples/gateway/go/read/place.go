package main

import (
	"encoding/json"
	"errors"
	"io/fs"
	"log"
	"os"
)

// A cursor covers whole responses, so Next has the offset after each partition's last handled record.
type place struct {
	Cursor string          `json:"cursor"`
	Next   map[int32]int64 `json:"next"`
}

func load() *place {
	p := &place{Cursor: "earliest", Next: map[int32]int64{}}
	if text, err := os.ReadFile("place.json"); !errors.Is(err, fs.ErrNotExist) {
		check(err)
		check(json.Unmarshal(text, p))
	}
	return p
}

func (p *place) save() {
	text, err := json.Marshal(p)
	check(err)
	check(os.WriteFile("place.new", text, 0o644))
	check(os.Rename("place.new", "place.json"))
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
