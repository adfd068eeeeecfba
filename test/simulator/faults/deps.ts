/** The parts of a run on which its faults act. */
import type { ClientNetwork } from "../client/client-network.ts";
import type { Operator } from "../harness/operator.ts";
import type { Conditions } from "../model/conditions.ts";

export interface CatalogDeps {
  readonly operator: Operator;
  readonly network: ClientNetwork;
  readonly conditions: Conditions;
}
