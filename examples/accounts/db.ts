import { open } from "everwrite";

export const db = await open(process.env.DATABASE_URL ?? "./data");
