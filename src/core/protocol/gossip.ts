/** Encodes and decodes gossip, probe, incarnation and survey messages. */
import { unreachable } from "../../../native-free-engine/base/assert.ts";
import { membersMax, ownIncarnationsMax } from "../base/limits.ts";
import type {
  GossipMessage,
  Heartbeat,
  Incarnation,
  IncarnationMessage,
  SurveyMessage,
} from "../messages.ts";
import type { WireReader } from "./reader.ts";
import { readNodes } from "./replica.ts";
import type { WireWriter } from "./writer.ts";

type GossipGroup = GossipMessage | IncarnationMessage;

const heartbeatBytesMin = 7;

export function writeGossip(writer: WireWriter, message: GossipGroup): void {
  switch (message.kind) {
    case "gossip":
    case "gossip-reply":
      writer.count(message.heartbeats.length);
      for (const heartbeat of message.heartbeats) writeHeartbeat(writer, heartbeat);
      break;
    case "ping":
      writer.varint(message.sequence);
      break;
    case "pong":
      writer.varint(message.sequence);
      writer.u8(0); // Reserved.
      break;
    case "ping-for":
    case "pong-for":
      writer.varint(message.sequence);
      writer.varint(message.target);
      break;
    case "lives-ask":
      writer.varint(message.started);
      writeIncarnations(writer, message.lives);
      break;
    case "lives":
      writer.varint(message.started);
      writeIncarnations(writer, message.forgotten);
      break;
    default:
      unreachable(message);
  }
}

export function readGossip(reader: WireReader, kind: GossipGroup["kind"]): GossipGroup {
  switch (kind) {
    case "gossip":
    case "gossip-reply":
      return { kind, heartbeats: reader.list(readHeartbeat, heartbeatBytesMin, membersMax) };
    case "ping":
      return { kind, sequence: reader.varint() };
    case "pong": {
      const sequence = reader.varint();
      reader.reserved();
      return { kind, sequence };
    }
    case "ping-for":
    case "pong-for":
      return { kind, sequence: reader.varint(), target: reader.varint() };
    case "lives-ask": {
      const started = reader.varint();
      return { kind, started, lives: readIncarnations(reader, ownIncarnationsMax) };
    }
    case "lives": {
      const started = reader.varint();
      return { kind, started, forgotten: readIncarnations(reader, ownIncarnationsMax) };
    }
  }
}

/** Encodes a query that an admin command sends to every live node, or a node's reply. */
export function writeSurvey(writer: WireWriter, message: SurveyMessage): void {
  writer.varint(message.request);
  writer.text(message.kind === "survey" ? message.question : message.answer);
}

export function readSurvey(reader: WireReader, kind: SurveyMessage["kind"]): SurveyMessage {
  const request = reader.varint();
  const text = reader.text();
  return kind === "survey" ? { kind, request, question: text } : { kind, request, answer: text };
}

function writeHeartbeat(writer: WireWriter, heartbeat: Heartbeat): void {
  writer.varint(heartbeat.node);
  writer.varint(heartbeat.started);
  writer.varint(heartbeat.heartbeat);
  writer.varint(heartbeat.epoch);
  writer.varint(heartbeat.hints);
  writer.varint(heartbeat.rebuilding);
  writer.varints(heartbeat.suspects);
}

function readHeartbeat(reader: WireReader): Heartbeat {
  return {
    node: reader.varint(),
    started: reader.varint(),
    heartbeat: reader.varint(),
    epoch: reader.varint(),
    hints: reader.varint(),
    rebuilding: reader.varint(),
    suspects: readNodes(reader),
  };
}

/** Encodes a node's incarnations: the start time and heartbeat of each run of its process. */
export function writeIncarnations(writer: WireWriter, incarnations: readonly Incarnation[]): void {
  writer.count(incarnations.length);
  for (const { started, heartbeat } of incarnations) {
    writer.varint(started);
    writer.varint(heartbeat);
  }
}

export function readIncarnations(reader: WireReader, max: number): readonly Incarnation[] {
  return reader.list(() => ({ started: reader.varint(), heartbeat: reader.varint() }), 2, max);
}
