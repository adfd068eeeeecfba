/** The parts of a run on which its faults act. */
import type { ClientNetwork } from "../client/client-network.ts";
import type { Conditions } from "../model/conditions.ts";
import type { Operator } from "../operator.ts";

export interface CatalogDeps {
  readonly operator: Operator;
  readonly network: ClientNetwork;
  readonly conditions: Conditions;
}
