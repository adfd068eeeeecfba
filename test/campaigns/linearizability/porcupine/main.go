// Reads a JSON array of operations from standard input, and checks each object's history for
// linearizability. An object is one key, or a group whose keys are named GROUP/0 to GROUP/4. Prints a
// JSON object with the objects that are illegal, and those that timed out.
package main

import (
	"encoding/json"
	"log"
	"math"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/anishathalye/porcupine"
)

const timeoutPerObject = 10 * time.Second

// Every written value is unique, so a value stands for its version in a condition. "" means absent.
type operation struct {
	Key      string
	Kind     string  // get, check, set, delete, increment, append, read-log or atomic
	Expected *string // the condition, if any
	Value    string  // the value that was written or read, or the total of an increment
	Version  string  // "" if the reply had none
	Outcome  string  // ok, refused or maybe
	Number   int     // the number that an append returned, or 0
	Call     int64
	Return   int64

	Steps []operation // the operations of a transaction, in order
	Index int         // the step that a refused transaction has named
}

type register struct {
	// For a log, all of its entries, as in "1=a;2=b;".
	value string
	// The highest version seen so far. It is that of the current value only if isVersionKnown.
	version        string
	isVersionKnown bool
}

type group [5]register

// Applies an operation whose condition is true.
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
	if op.Kind == "check" {
		return true, state
	}
	if op.Kind == "read-log" {
		return op.Value == state.value, state
	}
	if op.Kind == "append" {
		number := strings.Count(state.value, ";") + 1
		entry := strconv.Itoa(number) + "=" + op.Value + ";"
		return op.Number == 0 || op.Number == number, register{value: state.value + entry}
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

// A single-key call is a transaction of one step.
func stepGroup(before group, op operation) (bool, group) {
	steps := op.Steps
	if op.Kind != "atomic" {
		steps = []operation{op}
	}
	after := before
	for index, one := range steps {
		_, slot := locate(one.Key)
		if one.Expected != nil && *one.Expected != after[slot].value {
			return op.Outcome == "maybe" || (op.Outcome == "refused" && op.Index == index), before
		}
		// Only an acknowledged transaction returns what it has read.
		if op.Outcome == "refused" || (op.Outcome == "maybe" && one.Kind == "get") {
			continue
		}
		one.Outcome = op.Outcome
		var isLegal bool
		if isLegal, after[slot] = step(after[slot], one); !isLegal {
			return false, before
		}
	}
	return op.Outcome != "refused", after
}

func locate(key string) (object string, slot int) {
	object, suffix, _ := strings.Cut(key, "/")
	slot, _ = strconv.Atoi(suffix) // A key outside a group has slot 0.
	return object, slot
}

var model = porcupine.Model{
	Init: func() any { return group{} },
	Step: func(state, input, _ any) (bool, any) { return stepGroup(state.(group), input.(operation)) },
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
		object, _ := locate(op.Key)
		histories[object] = append(histories[object], porcupine.Operation{Input: op, Call: op.Call, Return: end})
	}
	result := map[string][]string{"illegal": {}, "timedOut": {}}
	for object, history := range histories {
		switch porcupine.CheckOperationsTimeout(model, history, timeoutPerObject) {
		case porcupine.Illegal:
			result["illegal"] = append(result["illegal"], object)
		case porcupine.Unknown:
			result["timedOut"] = append(result["timedOut"], object)
		}
	}
	if err := json.NewEncoder(os.Stdout).Encode(result); err != nil {
		log.Fatal(err)
	}
}
