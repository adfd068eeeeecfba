import { gcTunings } from "../situation.ts";

export const fastGc = gcTunings.eager;
