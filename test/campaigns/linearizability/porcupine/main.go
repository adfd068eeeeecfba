// Reads a JSON array of operations from standard input, and checks each key's history for
// linearizability. Prints a JSON object with the keys that are illegal, and those that timed out.
package main

import (
	"encoding/json"
	"log"
	"math"
	"os"
	"strconv"
	"time"

	"github.com/anishathalye/porcupine"
)

const timeoutPerKey = 10 * time.Second

// Every written value is unique, so a value stands for its version in a condition. "" means absent.
type operation struct {
	Key      string
	Kind     string  // get, set, delete or increment
	Expected *string // the condition, if any
	Value    string  // the value that was written or read, or the total of an increment
	Version  string  // "" if the reply had none
	Outcome  string  // ok, refused or maybe
	Call     int64
	Return   int64
}

type register struct {
	value string
	// The highest version seen so far. It is that of the current value only if isVersionKnown.
	version        string
	isVersionKnown bool
}

func step(state register, op operation) (bool, register) {
	if op.Kind == "get" {
		if op.Value != state.value {
			return false, state
		}
		if op.Value == "" {
			return true, state
		}
		if state.isVersionKnown {
			return op.Version == state.version, state
		}
		return op.Version > state.version, register{op.Value, op.Version, true}
	}
	if op.Expected != nil && *op.Expected != state.value {
		return op.Outcome != "ok", state
	}
	if op.Outcome == "refused" {
		return false, state
	}
	value := op.Value
	if op.Kind == "increment" {
		total, _ := strconv.Atoi(state.value) // An absent counter is 0.
		value = strconv.Itoa(total + 1)
		if op.Outcome == "ok" && value != op.Value {
			return false, state
		}
	}
	if op.Version == "" {
		return true, register{value, state.version, false}
	}
	return op.Version > state.version, register{value, op.Version, true}
}

var model = porcupine.Model{
	Init: func() any { return register{} },
	Step: func(state, input, _ any) (bool, any) { return step(state.(register), input.(operation)) },
}

func main() {
	var operations []operation
	if err := json.NewDecoder(os.Stdin).Decode(&operations); err != nil {
		log.Fatal(err)
	}
	histories := map[string][]porcupine.Operation{}
	for _, op := range operations {
		end := op.Return
		// An uncertain write never returns. Ordering it last is the same as never applying it.
		if op.Outcome == "maybe" {
			end = math.MaxInt64
		}
		histories[op.Key] = append(histories[op.Key], porcupine.Operation{Input: op, Call: op.Call, Return: end})
	}
	result := map[string][]string{"illegal": {}, "timedOut": {}}
	for key, history := range histories {
		switch porcupine.CheckOperationsTimeout(model, history, timeoutPerKey) {
		case porcupine.Illegal:
			result["illegal"] = append(result["illegal"], key)
		case porcupine.Unknown:
			result["timedOut"] = append(result["timedOut"], key)
		}
	}
	if err := json.NewEncoder(os.Stdout).Encode(result); err != nil {
		log.Fatal(err)
	}
}
